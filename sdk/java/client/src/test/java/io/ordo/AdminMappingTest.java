package io.ordo;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.ordo.admin.ClusterStatus;
import io.ordo.admin.DeadLetter;
import io.ordo.admin.FailurePolicy;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.MessageEvent;
import io.ordo.admin.MessageInfo;
import io.ordo.admin.OnReject;
import io.ordo.admin.Problem;
import java.util.UUID;
import ordo.v1.Admin.DeadLetterCause;
import ordo.v1.Admin.FailureAction;
import ordo.v1.Admin.GetDeadLetterResponse;
import ordo.v1.Admin.MessageEventKind;
import ordo.v1.Admin.MessageStatus;
import ordo.v1.Admin.NodeRole;
import ordo.v1.Status.ProblemKind;
import ordo.v1.Status.Severity;
import ordo.v1.Watch.WatchEventKind;
import org.junit.jupiter.api.Test;

class AdminMappingTest {
  @Test
  void everyValueOfTheProtocolHasAConstant() {
    assertComplete(FailureAction.values(), "FAILURE_ACTION_", FailurePolicy.Action.UNKNOWN);
    assertComplete(ordo.v1.Admin.OnReject.values(), "ON_REJECT_", OnReject.UNKNOWN);
    assertComplete(NodeRole.values(), "NODE_ROLE_", ClusterStatus.Role.UNKNOWN);
    assertComplete(ProblemKind.values(), "PROBLEM_KIND_", Problem.Kind.UNKNOWN);
    assertComplete(Severity.values(), "SEVERITY_", Problem.Severity.UNKNOWN);
    assertComplete(MessageStatus.values(), "MESSAGE_STATUS_", MessageInfo.Status.UNKNOWN);
    assertComplete(MessageEventKind.values(), "MESSAGE_EVENT_KIND_", MessageEvent.Kind.UNKNOWN);
    assertComplete(DeadLetterCause.values(), "DEAD_LETTER_CAUSE_", DeadLetter.Cause.UNKNOWN);
    assertComplete(WatchEventKind.values(), "WATCH_EVENT_KIND_", WatchEvent.Kind.UNKNOWN);
  }

  @Test
  void aNewerPolicyCanBeReadButIsNotOverwrittenByAccident() {
    var policy = ordo.v1.Admin.FailurePolicy.newBuilder().setActionValue(99);
    InterfaceConfig config =
        ConfigMapping.fromWire(
            ordo.v1.Admin.InterfaceConfig.newBuilder().setOnFailure(policy).build());
    assertThat(config.onFailure().action()).isEqualTo(FailurePolicy.Action.UNKNOWN);
    assertThatThrownBy(() -> ConfigMapping.toWire(config)).hasMessageContaining("upgrade");
  }

  @Test
  void withheldContentsAreAbsentRatherThanEmpty() {
    var id = Wire.bytes(UUID.randomUUID());
    var message = ordo.v1.Admin.Message.newBuilder().setMessageId(id).build();
    assertThat(AdminMapping.message(message, true).attributes()).isEmpty();
    var deadLetter = ordo.v1.Admin.DeadLetter.newBuilder().setMessageId(id);
    var response = GetDeadLetterResponse.newBuilder().setDeadLetter(deadLetter).setWithheld(true);
    assertThat(AdminMapping.deadLetterDetails(response.build()).contents()).isEmpty();
  }

  private static <E extends Enum<E>> void assertComplete(
      Enum<?>[] values, String prefix, E unknown) {
    for (Enum<?> value : values) {
      boolean nameless = value.name().matches(".*_UNSPECIFIED|UNRECOGNIZED");
      assertThat(AdminMapping.named(value, prefix, unknown).name())
          .isEqualTo(nameless ? "UNKNOWN" : value.name().substring(prefix.length()));
    }
  }
}
