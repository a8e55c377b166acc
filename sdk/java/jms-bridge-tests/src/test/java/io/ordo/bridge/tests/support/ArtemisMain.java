package io.ordo.bridge.tests.support;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.File;
import java.io.InputStreamReader;
import java.util.Set;
import org.apache.activemq.artemis.core.config.impl.ConfigurationImpl;
import org.apache.activemq.artemis.core.security.CheckType;
import org.apache.activemq.artemis.core.security.Role;
import org.apache.activemq.artemis.core.server.JournalType;
import org.apache.activemq.artemis.core.server.ServerConsumer;
import org.apache.activemq.artemis.core.server.ServerSession;
import org.apache.activemq.artemis.core.server.embedded.EmbeddedActiveMQ;
import org.apache.activemq.artemis.core.settings.impl.AddressFullMessagePolicy;
import org.apache.activemq.artemis.core.settings.impl.AddressSettings;
import org.apache.activemq.artemis.spi.core.security.ActiveMQSecurityManager;

/**
 * Runs a persistent Artemis broker until standard input ends. Each line names a queue to roll back.
 */
public final class ArtemisMain {
  private ArtemisMain() {}

  /** Takes the address, the data directory, a user and a password. */
  public static void main(String[] args) throws Exception {
    var config = new ConfigurationImpl();
    config.setBrokerInstance(new File(args[1]));
    config.addAcceptorConfiguration("tcp", "tcp://" + args[0]);
    config.setJournalType(JournalType.NIO);
    config.setJMXManagementEnabled(false);
    config.setMaxDiskUsage(-1);
    config.addAddressSetting(
        "#", new AddressSettings().setMaxDeliveryAttempts(-1).setAutoDeleteQueues(false));
    config.addAddressSetting("expiring", new AddressSettings().setExpiryDelay(3_600_000L));
    config.addAddressSetting(
        "small",
        new AddressSettings()
            .setMaxSizeBytes(200_000)
            .setAddressFullMessagePolicy(AddressFullMessagePolicy.BLOCK));
    config.addAddressSetting(
        "refusing",
        new AddressSettings()
            .setMaxSizeBytes(200_000)
            .setAddressFullMessagePolicy(AddressFullMessagePolicy.FAIL));
    var broker = new EmbeddedActiveMQ().setConfiguration(config);
    broker.setSecurityManager(new OneUser(args[2], args[3])).start();
    if (!broker.getActiveMQServer().isActive()) {
      Runtime.getRuntime().halt(1);
    }
    System.out.println("ready");
    var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String queue = input.readLine(); queue != null; queue = input.readLine()) {
      for (ServerSession session : broker.getActiveMQServer().getSessions()) {
        for (ServerConsumer consumer : session.getServerConsumers()) {
          if (consumer.getQueue().getName().toString().equals(queue)) {
            session.rollback(true);
          }
        }
      }
    }
    Runtime.getRuntime().halt(0);
  }

  private record OneUser(String name, String secret) implements ActiveMQSecurityManager {
    @Override
    public boolean validateUser(String user, String password) {
      return name.equals(user) && secret.equals(password);
    }

    @Override
    public boolean validateUserAndRole(
        String user, String password, Set<Role> roles, CheckType checkType) {
      return validateUser(user, password);
    }
  }
}
