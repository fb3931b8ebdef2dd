package lakelog;

import io.delta.storage.S3SingleDriverLogStore;
import java.io.ByteArrayOutputStream;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.io.InterruptedIOException;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.FileAlreadyExistsException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStreamBuilder;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.spark.sql.internal.SQLConf;

/**
 * A Delta LogStore that commits to S3 with "If-None-Match: *", so that only one writer can create each version.
 *
 * Where Hadoop or the store cannot do that, it commits as Delta's default does, and gives the reason in the session
 * setting "spark.lakelog.s3.unconditional.BUCKET".
 *
 * log_store.py compiles this file with Janino, which has no lambdas and ignores type parameters.
 */
public class ConditionalLogStore extends S3SingleDriverLogStore {
    private static final String CONDITION = "fs.option.create.conditional.overwrite";
    private static final String REPORT_PREFIX = "spark.lakelog.s3.unconditional.";
    private static final String S3A = "org.apache.hadoop.fs.s3a.S3AFileSystem";
    private static final int ATTEMPTS = 6;
    /** By bucket, why commits are not conditional. Empty if they are, and absent before the first commit. */
    private static final Map<String, String> PROBLEMS = new ConcurrentHashMap<String, String>();

    public ConditionalLogStore(Configuration conf) {
        super(conf);
    }

    @Override
    public void write(Path path, Iterator<String> actions, Boolean overwrite, Configuration conf) throws IOException {
        if (overwrite.booleanValue()) {
            super.write(path, actions, overwrite, conf);
            return;
        }
        FileSystem fs = path.getFileSystem(conf);
        String bucket = String.valueOf(fs.getUri().getHost());
        if (!fs.hasPathCapability(path, CONDITION)) {
            PROBLEMS.put(bucket, "this Hadoop connector sends no conditional puts (hadoop-aws does since 3.4.2)");
        }
        String problem = (String) PROBLEMS.get(bucket);
        if (problem == null) {
            problem = commitAndProbe(fs, path, actions, conf);
            if (problem != null) {
                PROBLEMS.put(bucket, problem);
            }
        } else if (problem.isEmpty()) {
            commit(fs, path, encode(actions));
        } else {
            super.write(path, actions, overwrite, conf);
        }
        if (problem != null && !problem.isEmpty()) {
            SQLConf.get().setConfString(REPORT_PREFIX + bucket, problem);
        }
    }

    /** Make the first commit to a bucket, and return the store's problem, or null if that is still unknown. */
    private String commitAndProbe(FileSystem fs, Path path, Iterator<String> actions, Configuration conf)
            throws IOException {
        // A store that ignores the condition would overwrite the file.
        if (fs.exists(path)) {
            throw new FileAlreadyExistsException(path.toString());
        }
        List<String> lines = new ArrayList<String>();
        while (actions.hasNext()) {
            lines.add(actions.next());
        }
        byte[] content = encode(lines.iterator());
        try {
            commit(fs, path, content);
        } catch (IOException error) {
            if (!hasStatus(error, 501)) {
                throw error;
            }
            super.write(path, lines.iterator(), Boolean.FALSE, conf);
            return "the store rejects conditional puts";
        }
        // The same bytes again do no harm. The commit has succeeded, so no failure here may be passed on.
        try {
            put(fs, path, content);
            return "the store ignores the condition of a put";
        } catch (IOException error) {
            return hasStatus(error, 412) ? "" : null;
        }
    }

    /** Create the file. Delta takes FileAlreadyExistsException as proof that another writer has this version. */
    private static void commit(FileSystem fs, Path path, byte[] content) throws IOException {
        for (int attempt = 1; attempt <= ATTEMPTS; attempt++) {
            try {
                put(fs, path, content);
                return;
            } catch (IOException error) {
                // After a lost reply, the client repeats the put, which then fails on our own file. Each commit
                // contains a random transaction id, so equal bytes prove that it is ours.
                byte[] stored = readIfExists(fs, path);
                if (Arrays.equals(stored, content)) {
                    return;
                }
                if (stored != null) {
                    throw new FileAlreadyExistsException(path.toString());
                }
                // 409 means that another put was in progress, and that one may have failed too.
                if (!hasStatus(error, 409) || attempt == ATTEMPTS) {
                    throw error;
                }
            }
            try {
                Thread.sleep((long) ((50 << attempt) * Math.random()));
            } catch (InterruptedException error) {
                Thread.currentThread().interrupt();
                throw new InterruptedIOException("interrupted before committing " + path);
            }
        }
    }

    private static void put(FileSystem fs, Path path, byte[] content) throws IOException {
        FSDataOutputStreamBuilder builder = fs.createFile(path);
        // This skips Hadoop's own check for an existing file.
        builder.overwrite(true);
        builder.must(CONDITION, "true");
        OutputStream stream = (OutputStream) builder.build();
        // Closing uploads the content, so it must not follow a failed write.
        stream.write(content);
        stream.close();
    }

    private static byte[] readIfExists(FileSystem fs, Path path) throws IOException {
        InputStream stream;
        try {
            stream = fs.open(path);
        } catch (FileNotFoundException error) {
            return null;
        }
        try {
            return stream.readAllBytes();
        } finally {
            stream.close();
        }
    }

    private static byte[] encode(Iterator<String> actions) throws IOException {
        ByteArrayOutputStream content = new ByteArrayOutputStream();
        while (actions.hasNext()) {
            content.write(((String) actions.next() + "\n").getBytes(StandardCharsets.UTF_8));
        }
        return content.toByteArray();
    }

    /** Only the message has the HTTP status, because the AWS SDK's classes may not be visible from here. */
    private static boolean hasStatus(Throwable error, int status) {
        return error != null
            && (String.valueOf(error.getMessage()).contains("Status Code: " + status)
                || hasStatus(error.getCause(), status));
    }

    /** List from a version with one request. Delta's default makes three, and lists the whole log. */
    @Override
    public Iterator<FileStatus> listFrom(Path path, Configuration conf) throws IOException {
        FileSystem fs = path.getFileSystem(conf);
        // Directory buckets do not list in order.
        if (!fs.getClass().getName().equals(S3A) || fs.getUri().toString().contains("--x-s3")) {
            return super.listFrom(path, conf);
        }
        Path first = fs.makeQualified(path);
        Map<String, FileStatus> files = new TreeMap<String, FileStatus>();
        for (FileStatus file : listAfter(fs, first)) {
            String name = file.getPath().getName();
            if (file.getPath().getParent().equals(first.getParent()) && name.compareTo(first.getName()) >= 0) {
                files.put(name, file);
            }
        }
        // Only the default tells an empty directory from a missing one.
        if (files.isEmpty()) {
            return super.listFrom(path, conf);
        }
        return files.values().iterator();
    }

    /** Call Delta's listing by reflection, so that this file compiles without the connector. */
    private static FileStatus[] listAfter(FileSystem fs, Path first) throws IOException {
        try {
            return (FileStatus[]) Class.forName("io.delta.storage.internal.S3LogStoreUtil")
                .getMethod("s3ListFromArray", FileSystem.class, Path.class, Path.class)
                .invoke(null, fs, first, first.getParent());
        } catch (ReflectiveOperationException error) {
            if (error.getCause() instanceof IOException) {
                throw (IOException) error.getCause();
            }
            return new FileStatus[0];
        } catch (LinkageError error) {
            // Delta's class loader cannot see the connector.
            return new FileStatus[0];
        }
    }
}
