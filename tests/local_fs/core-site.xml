<configuration>
  <property>
    <name>fs.AbstractFileSystem.file.impl</name>
    <value>org.apache.hadoop.fs.local.QuickLocalFs</value>
  </property>
</configuration>
