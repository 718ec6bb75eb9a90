/** Spring Boot auto-configuration for distlock, and a Spring Integration lock registry. It is open, because Spring creates beans by reflection. */
@SuppressWarnings({"requires-automatic", "requires-transitive-automatic"}) // Spring's jars have no descriptors
open module io.github.distlock.spring {
    requires transitive io.github.distlock;
    requires static io.github.distlock.shedlock;
    requires static org.jspecify;
    requires static spring.boot;
    requires static spring.boot.autoconfigure;
    requires static spring.integration.core;
    requires static spring.tx;
    requires transitive spring.context;
    requires spring.core;

    exports io.github.distlock.spring;
}
