package lakelog;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.spark.sql.execution.streaming.checkpointing.CheckpointFileManager;
import org.apache.spark.sql.execution.streaming.checkpointing.FileSystemBasedCheckpointFileManager;

/**
 * Writes the checksum file that follows each Delta commit on S3 with one put.
 *
 * Spark's default opens a new S3 client, writes a temporary file and renames it, which takes 25 requests. A put is
 * atomic, and only the writer of a commit writes its checksum. Other files are still renamed into place.
 */
public class ChecksumWriter extends FileSystemBasedCheckpointFileManager {
    public ChecksumWriter(Path path, Configuration conf) {
        super(path, conf);
    }

    @Override
    public CheckpointFileManager.CancellableFSDataOutputStream createAtomic(Path path, boolean overwrite) {
        if (fs().getUri().getScheme().startsWith("s3") && path.toString().matches(".*/_delta_log/\\d+\\.crc")) {
            return new Upload(fs(), path, new ByteArrayOutputStream());
        }
        return super.createAtomic(path, overwrite);
    }

    private static class Upload extends CheckpointFileManager.CancellableFSDataOutputStream {
        private final FileSystem fs;
        private final Path path;
        private final ByteArrayOutputStream content;
        private boolean isOver = false;

        Upload(FileSystem fs, Path path, ByteArrayOutputStream content) {
            super(content);
            this.fs = fs;
            this.path = path;
            this.content = content;
        }

        @Override
        public void cancel() {
            isOver = true;
        }

        @Override
        public void close() throws IOException {
            if (!isOver) {
                isOver = true;
                OutputStream stream = fs.create(path, true);
                content.writeTo(stream);
                stream.close();
            }
        }
    }
}
