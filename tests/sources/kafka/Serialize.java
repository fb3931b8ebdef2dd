import java.math.BigDecimal;
import java.util.HexFormat;
import java.util.Map;
import java.util.UUID;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.connect.data.*;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.storage.StringConverter;

/** Prints the orders of serializers.py as Kafka's serializers and Connect's converters write them: FORMAT ID HEX. */
public class Serialize {
    static final String TOPIC = "orders";
    static final JsonConverter WITH_SCHEMAS = createConverter(true);
    static final JsonConverter WITHOUT_SCHEMAS = createConverter(false);

    public static void main(String[] arguments) {
        for (long id = 1001; id <= 1003; id++) {
            Struct key = new Struct(SchemaBuilder.struct().field("order_id", Schema.INT64_SCHEMA).build());
            key.put("order_id", id);
            print("text", id, new StringSerializer().serialize(TOPIC, "" + id));
            print("short", id, new ShortSerializer().serialize(TOPIC, (short) id));
            print("integer", id, new IntegerSerializer().serialize(TOPIC, (int) id));
            print("long", id, new LongSerializer().serialize(TOPIC, id));
            print("float", id, new FloatSerializer().serialize(TOPIC, id + 0.5f));
            print("double", id, new DoubleSerializer().serialize(TOPIC, id + 0.5));
            print("boolean", id, new BooleanSerializer().serialize(TOPIC, id % 2 == 1));
            print("uuid", id, new UUIDSerializer().serialize(TOPIC, new UUID(0, id)));
            print("binary", id, new ByteArraySerializer().serialize(TOPIC, new byte[] {-1, 0, (byte) id}));
            print("struct_text", id, new StringConverter().fromConnectData(TOPIC, key.schema(), key));
            print("json_object", id, WITHOUT_SCHEMAS.fromConnectData(TOPIC, key.schema(), key));
            print("json_string", id, WITHOUT_SCHEMAS.fromConnectData(TOPIC, Schema.STRING_SCHEMA, "" + id));
            print("connect_struct", id, WITH_SCHEMAS.fromConnectData(TOPIC, key.schema(), key));
            print("connect_long", id, WITH_SCHEMAS.fromConnectData(TOPIC, Schema.INT64_SCHEMA, id));
            Struct order = buildOrder(id);
            print("connect", id, WITH_SCHEMAS.fromConnectData(TOPIC, order.schema(), order));
            Struct event = buildEvent(order, id);
            print("debezium", id, WITH_SCHEMAS.fromConnectData(TOPIC, event.schema(), event));
            Schema stock = SchemaBuilder.map(Schema.INT32_SCHEMA, Date.SCHEMA).build();
            print("connect_map", id, WITH_SCHEMAS.fromConnectData(TOPIC, stock, Map.of(7, new java.util.Date(0))));
        }
    }

    /** The last order has the second version of the schema. */
    static Struct buildOrder(long id) {
        Schema money = Decimal.builder(2).parameter("connect.decimal.precision", "12").doc("With tax").build();
        SchemaBuilder schema = SchemaBuilder.struct()
            .field("order_id", Schema.INT64_SCHEMA)
            .field("total", money)
            .field("weight", Schema.FLOAT64_SCHEMA)
            .field("note", Schema.OPTIONAL_STRING_SCHEMA)
            .field("updated_at", Timestamp.SCHEMA);
        if (id == 1003) {
            schema.field("rate", Schema.OPTIONAL_FLOAT64_SCHEMA);
        }
        Struct order = new Struct(schema.build())
            .put("order_id", id)
            .put("total", new BigDecimal("9.50"))
            .put("weight", 2.0)
            .put("updated_at", new java.util.Date(1_700_000_000_000L));
        return id == 1003 ? order.put("rate", 0.25) : order;
    }

    /** Wraps a row in the fields of Debezium's envelope that a reader needs. */
    static Struct buildEvent(Struct row, long lsn) {
        Struct source = new Struct(SchemaBuilder.struct()
            .field("connector", Schema.STRING_SCHEMA)
            .field("table", Schema.STRING_SCHEMA)
            .field("lsn", Schema.INT64_SCHEMA)
            .build());
        source.put("connector", "postgresql").put("table", TOPIC).put("lsn", lsn);
        Struct event = new Struct(SchemaBuilder.struct()
            .field("after", row.schema())
            .field("source", source.schema())
            .field("op", Schema.STRING_SCHEMA)
            .build());
        return event.put("after", row).put("source", source).put("op", "c");
    }

    static JsonConverter createConverter(boolean hasSchemas) {
        JsonConverter converter = new JsonConverter();
        converter.configure(Map.of("schemas.enable", hasSchemas), false);
        return converter;
    }

    static void print(String format, long id, byte[] data) {
        System.out.println(format + " " + id + " " + HexFormat.of().formatHex(data));
    }
}
