package io.ordo.bridge.tests.support;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** One rig and bridge per provider for the tests of a class, each of which has its own route. */
public final class SharedBridges implements AfterAllCallback {
  /** Prepares a rig, and configures the bridge. */
  public interface Setup {
    void prepare(Rig rig) throws Exception;
  }

  private record Started(Rig rig, Bridge bridge) {}

  private final Setup setup;
  private final Map<Provider, FutureTask<Started>> started = new ConcurrentHashMap<>();

  public SharedBridges(Setup setup) {
    this.setup = setup;
  }

  public Rig rig(Provider provider) throws Exception {
    return get(provider).rig();
  }

  public Bridge bridge(Provider provider) throws Exception {
    return get(provider).bridge();
  }

  private Started get(Provider provider) throws Exception {
    var task = started.computeIfAbsent(provider, key -> new FutureTask<>(() -> start(key)));
    task.run();
    return task.get();
  }

  private Started start(Provider provider) throws Exception {
    var rig = new Rig(provider, 1);
    setup.prepare(rig);
    return new Started(rig, rig.startBridge());
  }

  @Override
  public void afterAll(ExtensionContext context) throws Exception {
    for (var task : started.values()) {
      Started each = task.get();
      try (Rig rig = each.rig()) {
        each.bridge().process().stop();
      }
    }
  }
}
