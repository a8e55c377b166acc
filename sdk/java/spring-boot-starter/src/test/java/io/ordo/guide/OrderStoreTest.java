package io.ordo.guide;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.ordo.Admin;
import io.ordo.Message;
import io.ordo.Producer;
import io.ordo.admin.InterfaceConfig;
import io.ordo.junit.OrdoServer;
import io.ordo.spring.OrdoAutoConfiguration;
import java.time.Duration;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseBuilder;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseType;

class OrderStoreTest {
  private static final String ORDER = "MSH|^~\\&|WARD\r";

  @Test
  void theBeanStoresAnOrder() {
    DataSource dataSource =
        new EmbeddedDatabaseBuilder()
            .generateUniqueName(true)
            .setType(EmbeddedDatabaseType.H2)
            .build();
    var database = new JdbcTemplate(dataSource);
    database.execute("CREATE TABLE orders (ward VARCHAR, body VARCHAR)");
    new ApplicationContextRunner()
        .withConfiguration(AutoConfigurations.of(OrdoAutoConfiguration.class))
        .withPropertyValues("ordo.cluster=" + OrdoServer.shared().address(), "ordo.call-timeout=2m")
        .withBean(DataSource.class, () -> dataSource)
        .withUserConfiguration(OrderStore.class)
        .run(context -> {
          Admin admin = context.getBean(Admin.class);
          admin.createInterface("ward/icu", InterfaceConfig.builder().destinations("lis").build());
          context.getBean(Producer.class).send("ward/icu", Message.of(ORDER));
          await()
              .atMost(Duration.ofMinutes(2))
              .until(() -> admin.getInterface("ward/icu").destination("lis").checkpoint() == 1);
          assertThat(database.queryForList("SELECT body FROM orders", String.class))
              .containsExactly(ORDER);
        });
  }
}
