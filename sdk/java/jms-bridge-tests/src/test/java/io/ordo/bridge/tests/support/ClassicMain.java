package io.ordo.bridge.tests.support;

import java.util.List;
import org.apache.activemq.broker.BrokerPlugin;
import org.apache.activemq.broker.BrokerPluginSupport;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.broker.ProducerBrokerExchange;
import org.apache.activemq.broker.region.policy.PolicyEntry;
import org.apache.activemq.broker.region.policy.PolicyMap;
import org.apache.activemq.command.ActiveMQQueue;
import org.apache.activemq.command.Message;
import org.apache.activemq.security.AuthenticationUser;
import org.apache.activemq.security.SimpleAuthenticationPlugin;

/** Runs an ActiveMQ Classic broker with KahaDB until standard input ends. */
public final class ClassicMain {
  private ClassicMain() {}

  /** Takes the address, the data directory, a user and a password. */
  public static void main(String[] args) throws Exception {
    var broker = new BrokerService();
    broker.addConnector("tcp://" + args[0]);
    broker.setDataDirectory(args[1]);
    broker.setUseJmx(false);
    var small = new PolicyEntry();
    small.setMemoryLimit(200_000);
    var policies = new PolicyMap();
    policies.put(new ActiveMQQueue("small"), small);
    broker.setDestinationPolicy(policies);
    var user = new AuthenticationUser(args[2], args[3], "users");
    var expiry =
        new BrokerPluginSupport() {
          @Override
          public void send(ProducerBrokerExchange exchange, Message message) throws Exception {
            if (message.getDestination().getPhysicalName().equals("expiring")) {
              message.setExpiration(System.currentTimeMillis() + 3_600_000);
            }
            super.send(exchange, message);
          }
        };
    broker.setPlugins(new BrokerPlugin[] {new SimpleAuthenticationPlugin(List.of(user)), expiry});
    broker.start();
    System.out.println("ready");
    System.in.readAllBytes();
    Runtime.getRuntime().halt(0);
  }
}
