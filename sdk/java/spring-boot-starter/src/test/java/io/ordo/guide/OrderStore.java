package io.ordo.guide;

import io.ordo.Consumer;
import io.ordo.Delivery;
import io.ordo.OrdoClient;
import io.ordo.jdbc.JdbcReceiver;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;

/** The JDBC receiver as a Spring bean, which docs/guides/java.md quotes. */
@Configuration
class OrderStore {
  @Bean
  Consumer ordersConsumer(OrdoClient client, DataSource dataSource) throws SQLException {
    JdbcReceiver receiver = JdbcReceiver.create(dataSource);
    Consumer consumer = client.consumer().start();
    receiver.ownPrefix(consumer, "ward/", "lis", this::insert);
    return consumer;
  }

  void insert(Connection connection, Delivery delivery) {
    JdbcClient.create(new SingleConnectionDataSource(connection, true))
        .sql("INSERT INTO orders (ward, body) VALUES (?, ?)")
        .params(delivery.interfaceName(), delivery.hl7Text())
        .update();
  }
}
