/** A client for the distlock lock service, with a JDBC guard. */
module io.github.distlock {
    requires com.grack.nanojson;
    requires java.net.http;
    requires transitive java.sql;
    requires static org.jspecify;

    exports io.github.distlock;
}
