package io.ordo;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.ordo.admin.InterfaceInfo;
import io.ordo.junit.OrdoServer;
import java.util.List;
import org.junit.jupiter.api.Test;

/** Tests ordo-junit here, because it needs the client for a running server. */
class RunningServerTest {
  @Test
  void closingDeletesOnlyTheInterfacesThatItCreated() {
    try (OrdoServer server = OrdoServer.start();
        OrdoClient client = OrdoClient.connect(server.address())) {
      Admin admin = client.admin();
      server.createInterface("before", "validate");
      try (OrdoServer used = OrdoServer.connect(server.address())) {
        assertThrows(IllegalStateException.class, () -> used.createInterface("before"));
        assertThrows(IllegalStateException.class, used::kill);
        used.createInterface("own", "validate");
        assertEquals(admin.getInterface("before").config(), admin.getInterface("own").config());
        used.createInterface("replaced");
        admin.deleteInterface("replaced");
        admin.createInterface("replaced");
      }
      List<String> names = admin.listInterfaces("").stream().map(InterfaceInfo::name).toList();
      assertEquals(List.of("before", "replaced"), names);
    }
  }
}
