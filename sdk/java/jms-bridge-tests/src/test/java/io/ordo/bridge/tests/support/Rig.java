package io.ordo.bridge.tests.support;

import java.io.IOException;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.IntStream;

/** An Ordo cluster and a broker, between which a test starts bridges. */
public final class Rig implements AutoCloseable {
  public final Workspace workspace = new Workspace();
  public final Broker broker;
  public final Cluster cluster;

  private final Provider provider;
  private boolean spy = true;
  private String url;
  private String settle = "settle_ms = 100";

  public Rig(Provider provider, int nodes) throws Exception {
    this.provider = provider;
    broker = new Broker(workspace, provider);
    url = provider.bridgeUrl(broker.address(), false);
    cluster = new Cluster(workspace, nodes);
    workspace.write("broker.password", Broker.PASSWORD);
    workspace.write("bridge.token", adminToken());
    broker.awaitReady();
  }

  private String adminToken() throws IOException {
    return Files.readString(workspace.path(Cluster.ADMIN_TOKEN_FILE));
  }

  /** Makes later configurations use the provider directly. */
  public void withoutSpy() {
    spy = false;
  }

  /** Makes later configurations let the provider reconnect by itself. */
  public void withReconnectingProvider() {
    withUrl(provider.bridgeUrl(broker.address(), true));
  }

  /** Makes later configurations use this URL for the broker. */
  public void withUrl(String url) {
    this.url = url;
  }

  /** Makes later configurations keep the default of settle_ms, which matters in a takeover. */
  public void withDefaultSettling() {
    settle = "";
  }

  /** The numbers from {@code first} through {@code last}, as payloads. */
  public static List<String> numbers(int first, int last) {
    return IntStream.rangeClosed(first, last).mapToObj(Integer::toString).toList();
  }

  public Spy spy(String route) {
    return new Spy(workspace, route);
  }

  /** Writes the configuration for the next bridges and commands. */
  public void configure(String routes) throws IOException {
    workspace.write(
        "bridge.toml",
        """
        cluster = ['%s']
        http = '127.0.0.1:0'
        pause_ms_min = 100
        pause_ms_max = 500
        %s
        [credentials]
        token_file = 'bridge.token'
        [broker]
        user = '%s'
        password_file = 'broker.password'
        [broker.jndi]
        'java.naming.factory.initial' = '%s'
        'java.naming.provider.url' = '%s'
        'spy.factory' = '%s'
        %s
        """
            .formatted(
                String.join("', '", cluster.addresses()),
                settle,
                Broker.USER,
                spy ? SpyContextFactory.class.getName() : provider.contextFactory(),
                url,
                provider.contextFactory(),
                routes));
  }

  /** Starts a command of the bridge. */
  public Child command(String... arguments) throws IOException {
    List<String> all = new ArrayList<>(List.of(arguments));
    all.addAll(List.of("--config", "bridge.toml"));
    return workspace.startJava("bridge", provider.bridgeClassPath(), "io.ordo.bridge.Main", all);
  }

  public Bridge startBridge() throws Exception {
    return new Bridge(workspace, command("run"));
  }

  @Override
  public void close() {
    workspace.close();
  }
}
