package io.ordo.bridge.tests.support;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;

/** The response of a health or metrics route. */
record Http(int status, String body) {
  static Http get(String address, String route) throws IOException {
    var url = URI.create("http://" + address + route).toURL();
    var connection = (HttpURLConnection) url.openConnection(Proxy.NO_PROXY);
    connection.setReadTimeout((int) Workspace.PATIENCE.toMillis());
    int status = connection.getResponseCode();
    try (InputStream body =
        status < 400 ? connection.getInputStream() : connection.getErrorStream()) {
      return new Http(status, body == null ? "" : new String(body.readAllBytes(), UTF_8));
    }
  }

  static boolean isOk(String address, String route) {
    try {
      return get(address, route).status() == 200;
    } catch (IOException notListening) {
      return false;
    }
  }
}
