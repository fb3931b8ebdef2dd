// Hadoop's LocalFs, without the processes that it starts when its native library is missing.
// The package gives access to LocalConfigKeys. Janino compiles this file, so it has no lambdas.
package org.apache.hadoop.fs.local;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import java.nio.file.Files;
import java.nio.file.LinkOption;

import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.ChecksumFs;
import org.apache.hadoop.fs.DelegateToFileSystem;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FsConstants;
import org.apache.hadoop.fs.FsServerDefaults;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RawLocalFileSystem;
import org.apache.hadoop.fs.permission.FsPermission;

public class QuickLocalFs extends ChecksumFs {
    public QuickLocalFs(URI uri, Configuration conf) throws IOException, URISyntaxException {
        super(new QuickRawLocalFs(conf));
    }
}

// RawLocalFs, whose constructor accepts no other file system.
class QuickRawLocalFs extends DelegateToFileSystem {
    QuickRawLocalFs(Configuration conf) throws IOException, URISyntaxException {
        super(FsConstants.LOCAL_FS_URI, new QuickRawLocalFileSystem(), conf, "file", false);
    }

    public int getUriDefaultPort() {
        return -1;
    }

    public FsServerDefaults getServerDefaults() throws IOException {
        return LocalConfigKeys.getServerDefaults();
    }

    public FsServerDefaults getServerDefaults(Path path) throws IOException {
        return LocalConfigKeys.getServerDefaults();
    }

    public boolean isValidName(String name) {
        return true;
    }
}

class QuickRawLocalFileSystem extends RawLocalFileSystem {
    // Hadoop would run `readlink`. No commit file is a link.
    public FileStatus getFileLinkStatus(Path path) throws IOException {
        return getFileStatus(path);
    }

    // Hadoop would run `chmod`.
    public void setPermission(Path path, FsPermission permission) throws IOException {
        Integer mode = Integer.valueOf((int) permission.toShort());
        Files.setAttribute(pathToFile(path).toPath(), "unix:mode", mode, new LinkOption[0]);
    }
}
