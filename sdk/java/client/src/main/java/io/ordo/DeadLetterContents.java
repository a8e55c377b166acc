package io.ordo;

import java.util.Map;
import ordo.v1.Admin.GetDeadLetterResponse;

/** The contents of a dead letter. */
record DeadLetterContents(GetDeadLetterResponse response) implements Contents {
  @Override
  public byte[] payload() {
    return response.getPayload().toByteArray();
  }

  @Override
  public int payloadSize() {
    return response.getPayload().size();
  }

  @Override
  public byte[] key() {
    return response.getDeadLetter().getKey().toByteArray();
  }

  @Override
  public Map<String, String> headers() {
    return Wire.headers(response.getHeadersList());
  }

  @Override
  public String toString() {
    return "Contents[" + payloadSize() + " bytes]";
  }
}
