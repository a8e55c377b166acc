package io.ordo.bridge;

/** Pieces of configuration files. */
final class Configs {
  static final String CLUSTER = "cluster = ['127.0.0.1:7400']\n";
  static final String BROKER =
      """
      [broker.jndi]
      "java.naming.factory.initial" = "org.apache.activemq.jndi.ActiveMQInitialContextFactory"
      java.naming.provider.url = "vm://unit?create=false"
      """;
  static final String RECEIVE =
      """
      [[receive]]
      name = "in"
      queue = "orders"
      error_queue = "errors"
      interface = "RAD"
      """;
  static final String SEND =
      """
      [[send]]
      name = "out"
      interface = "in/*"
      queue = "lab"
      state_queue = "state"
      """;
  static final String STAGE =
      """
      [[stage]]
      name = "validate"
      queue = "requests"
      reply_body = "replace"
      """;

  private Configs() {}

  static Config with(String routes) {
    return ConfigReader.parse(CLUSTER + BROKER + routes);
  }

  static <T extends Config.Route> T route(String routes, Class<T> type) {
    return type.cast(with(routes).routes().get(0));
  }
}
