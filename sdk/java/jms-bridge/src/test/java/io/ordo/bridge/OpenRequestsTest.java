package io.ordo.bridge;

import static org.assertj.core.api.Assertions.assertThat;

import io.ordo.Outcome;
import io.ordo.bridge.OpenRequests.Request;
import org.junit.jupiter.api.Test;

class OpenRequestsTest {
  private final OpenRequests requests = new OpenRequests();
  private final Outcome outcome = Outcome.retry("test");
  private final Outcome unsent = Outcome.retry("unsent");

  @Test
  void aRequestIsFoundByEitherIdUntilItExpires() {
    Request first = requests.open(null, 10);
    Request second = requests.open(null, 20);
    requests.sent(first, "ID:1");
    first.committed = true;
    assertThat(requests.find("ID:1")).isSameAs(first);
    assertThat(requests.find(null)).isNull();

    assertThat(requests.expire(15, _ -> outcome, unsent)).isEqualTo(1);
    assertThat(first.outcome).isCompletedWithValue(outcome);
    assertThat(requests.find("ID:1")).isNull();
    assertThat(requests.find(first.correlationId)).isNull();
    assertThat(requests.find(second.correlationId)).isSameAs(second);
  }

  @Test
  void aRequestThatNeverReachedTheBrokerIsNotUnanswered() {
    Request request = requests.open(null, 10);
    assertThat(requests.expire(15, _ -> outcome, unsent)).isEqualTo(1);
    assertThat(request.outcome).isCompletedWithValue(unsent);
  }

  @Test
  void closingAnswersPresentAndFutureRequests() {
    Request before = requests.open(null, 0);
    requests.close(outcome);
    assertThat(before.outcome).isCompletedWithValue(outcome);
    assertThat(requests.open(null, 0).outcome).isCompletedWithValue(outcome);
  }
}
