package io.ordo.bridge.tests.support;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.PrintStream;
import java.math.BigInteger;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.util.ArrayList;
import java.util.List;

/** Runs an Eclipse OpenMQ broker until standard input ends. */
public final class OpenMqMain {
  private OpenMqMain() {}

  /** Takes the address, the data directory, a user and a password. */
  public static void main(String[] args) throws Exception {
    Class<?> broker = Class.forName("com.sun.messaging.jmq.jmsserver.Broker", false, loader());
    Path jar = Path.of(broker.getProtectionDomain().getCodeSource().getLocation().toURI());
    Path instance = Path.of(args[1], "instances", "imqbroker");
    byte[] digest =
        MessageDigest.getInstance("MD5").digest((args[2] + ":" + args[3]).getBytes(UTF_8));
    Files.writeString(
        Files.createDirectories(instance.resolve("etc")).resolve("passwd"),
        args[2] + ":" + new BigInteger(digest).toString(16) + ":user:1\n");
    Files.deleteIfExists(instance.resolve("lock"));
    int port = Integer.parseInt(args[0].substring(args[0].indexOf(':') + 1));
    System.setProperty("imq.home", jar.getParent().getParent().toString());
    System.setProperty("imq.libhome", jar.getParent().toString());
    System.setProperty("imq.varhome", args[1]);
    List<String> options = new ArrayList<>();
    for (String setting :
        List.of(
            "hostname=127.0.0.1",
            "jms.tcp.port=" + port,
            "portmapper.bind=false",
            "service.activelist=jms",
            "jmx.enabled=false",
            "cluster.enabled=false",
            "accesscontrol.enabled=false",
            "autocreate.destination.maxNumMsgs=-1",
            "transaction.producer.maxNumMsgs=20000",
            "transaction.consumer.maxNumMsgs=20000",
            "persist.file.sync.enabled=true")) {
      options.add("-Dimq." + setting);
    }
    // OpenMQ's own formatter needs an internal class that the JDK no longer has.
    for (String handler : List.of("FileHandler", "ConsoleHandler")) {
      options.add(
          "-Djava.util.logging." + handler + ".formatter=java.util.logging.SimpleFormatter");
    }
    PrintStream out = System.out;
    System.setOut(System.err);
    broker.getMethod("main", String[].class).invoke(null, (Object) options.toArray(String[]::new));
    while (!isListening(port)) {
      Thread.sleep(50);
    }
    out.println("ready");
    System.in.readAllBytes();
    Runtime.getRuntime().halt(0);
  }

  private static ClassLoader loader() {
    return OpenMqMain.class.getClassLoader();
  }

  private static boolean isListening(int port) {
    try (var socket = new Socket(InetAddress.getLoopbackAddress(), port)) {
      return socket.isConnected();
    } catch (IOException notYet) {
      return false;
    }
  }
}
