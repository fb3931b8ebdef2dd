package lakelog;

import io.delta.storage.HDFSLogStore;
import java.io.File;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.Iterator;
import java.util.Map;
import java.util.TreeMap;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/**
 * Delta's default LogStore for a local disk, with a listing that stays quick when the log has many commits.
 *
 * log_store.py compiles this file with Janino, which has no lambdas and ignores type parameters.
 */
public class LocalLogStore extends HDFSLogStore {
    public LocalLogStore(Configuration conf) {
        super(conf);
    }

    /** Read the status of the wanted files only. Delta's default reads that of every file, and then filters. */
    @Override
    public Iterator<FileStatus> listFrom(Path path, Configuration conf) throws IOException {
        FileSystem fs = path.getFileSystem(conf);
        Path first = fs.makeQualified(path);
        String[] names = new File(first.getParent().toUri().getPath()).list();
        // Only the default knows which error to raise.
        if (names == null) {
            return super.listFrom(path, conf);
        }
        Map<String, FileStatus> files = new TreeMap<String, FileStatus>();
        String firstName = first.getName();
        for (String name : names) {
            // Hidden files are Hadoop's checksums and unfinished commits.
            if (name.compareTo(firstName) >= 0 && !name.startsWith(".")) {
                try {
                    files.put(name, fs.getFileStatus(new Path(first.getParent(), new Path(null, null, name))));
                } catch (FileNotFoundException error) {
                    // The log is being cleaned up.
                    continue;
                }
            }
        }
        return files.values().iterator();
    }
}
