package io.ordo.bridge.tests;

import io.ordo.bridge.tests.support.Bridge;
import io.ordo.bridge.tests.support.Provider;
import io.ordo.bridge.tests.support.Rig;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** One rig and bridge per provider for all tests that need only a route of their own. */
final class SharedBridge implements BeforeAllCallback {
  private record Started(Rig rig, Bridge bridge) {}

  private ExtensionContext.Store store;

  @Override
  public void beforeAll(ExtensionContext context) {
    store = context.getRoot().getStore(ExtensionContext.Namespace.create(SharedBridge.class));
  }

  Rig rig(Provider provider) throws Exception {
    return get(provider).rig();
  }

  Bridge bridge(Provider provider) throws Exception {
    return get(provider).bridge();
  }

  private Started get(Provider provider) throws Exception {
    return store.computeIfAbsent(Rigs.class).get(provider);
  }

  /** JUnit closes this after the last test. */
  private static final class Rigs implements AutoCloseable {
    private final Map<Provider, FutureTask<Started>> started = new ConcurrentHashMap<>();
    private final Map<Provider, Rig> rigs = new ConcurrentHashMap<>();

    Started get(Provider provider) throws Exception {
      var task = started.computeIfAbsent(provider, key -> new FutureTask<>(() -> start(key)));
      task.run();
      return task.get();
    }

    private Started start(Provider provider) throws Exception {
      var rig = new Rig(provider, 1);
      rigs.put(provider, rig);
      rig.configure(
          ReceiveIT.prepare(rig)
              + SendIT.prepare(rig)
              + StageIT.prepare(rig)
              + ForwardIT.prepare(rig));
      rig.command("init").succeed();
      SendIT.losePosition(rig);
      return new Started(rig, rig.startBridge());
    }

    @Override
    public void close() {
      rigs.values().forEach(Rig::close);
    }
  }
}
