package io.ordo;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.ordo.admin.ClusterStatus;
import io.ordo.admin.CreateOptions;
import io.ordo.admin.DeadLetter;
import io.ordo.admin.DeadLetterDetails;
import io.ordo.admin.DestinationConfig;
import io.ordo.admin.Explanation;
import io.ordo.admin.FailurePolicy;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.InterfaceInfo;
import io.ordo.admin.MessageEvent;
import io.ordo.admin.MessageInfo;
import io.ordo.admin.OnReject;
import io.ordo.admin.OperatorHold;
import io.ordo.admin.Ownership;
import io.ordo.admin.Ownerships;
import io.ordo.admin.Problem;
import io.ordo.admin.Redrive;
import io.ordo.admin.StageConfig;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;

class AdminTest extends SharedServerTest {
  @Test
  void everySettingSurvivesTheRoundTrip() {
    InterfaceConfig config =
        InterfaceConfig.builder()
            .stage(
                StageConfig.named("check")
                    .maxAttempts(4)
                    .maxLosses(5)
                    .lease(Duration.ofSeconds(6))
                    .backoff(Duration.ofSeconds(7))
                    .backoffMax(Duration.ofSeconds(8))
                    .workMax(Duration.ofSeconds(9))
                    .deadline(Duration.ofDays(29))
                    .pauseMax(Duration.ofSeconds(11))
                    .build())
            .destination(
                DestinationConfig.named("lab")
                    .maxAttempts(12)
                    .maxInFlight(13)
                    .onFailure(FailurePolicy.holdKey())
                    .maxLosses(14)
                    .haltAfterFailures(15)
                    .build())
            .window(1600)
            .backlog(1700)
            .dedupMessages(1800)
            .paused(true)
            .payloadBytesMax(1900)
            .deadLettersMax(2000)
            .deadLetterBytesMax(21_000_000)
            .onFailure(FailurePolicy.holdThenHalt(Duration.ofMinutes(22)))
            .haltAfterFailures(23)
            .holdKey(true)
            .keepPayload(Duration.ofHours(24))
            .keepRecords(Duration.ofHours(25))
            .indexedHeaders("MSH-10")
            .keptHeaders("MSH-10", "PID-3.1")
            .keepOriginal(true)
            .managedBy("a-test")
            .keepIds(Duration.ofHours(25))
            .breakerFailures(6)
            .indexMessageIds(true)
            .silenceAlarm(Duration.ofDays(260))
            .build();
    assertThat(admin.createInterface(name, config).config()).isEqualTo(config);
    assertThat(admin.getInterface(name).config().toBuilder().build()).isEqualTo(config);
    // The update's mask has every setting.
    String other = name + "-updated";
    var plain = InterfaceConfig.builder();
    config.stages().forEach(it -> plain.stage(StageConfig.named(it.name()).build()));
    config
        .destinations()
        .forEach(it -> plain.destination(DestinationConfig.named(it.name()).build()));
    admin.createInterface(other, plain.build());
    assertThat(admin.updateInterface(other, it -> config.toBuilder()).config()).isEqualTo(config);
  }

  @Test
  void theSafePresetYieldsToOtherCallsAndWeakensNothing() {
    assertThat(admin.createInterface(name, InterfaceConfig.builder().safe().build()).config())
        .matches(it -> it.breakerFailures() == 5 && it.holdKey() && it.keepOriginal())
        .matches(it -> it.keepPayload().toDays() == 7)
        .matches(it -> it.destinations().get(0).onFailure().equals(FailurePolicy.holdKey()));

    var strict = InterfaceConfig.builder().safe().destinations("a").keepOriginal(false);
    strict.destination(DestinationConfig.named("b").onFailure(FailurePolicy.skip()).build());
    strict.destination(DestinationConfig.named("c").onFailure(FailurePolicy.halt()).build());
    strict.onFailure(FailurePolicy.halt()).keepPayload(Duration.ofDays(30)).breakerFailures(0);
    String other = name + "-strict";
    InterfaceConfig created = admin.createInterface(other, strict.build()).config();
    assertThat(created).matches(it -> it.breakerFailures() == 0 && !it.keepOriginal());
    assertThat(created.destinations().stream().map(DestinationConfig::onFailure))
        .containsExactly(FailurePolicy.holdKey(), FailurePolicy.skip(), FailurePolicy.halt());

    InterfaceConfig updated = admin.updateInterface(other, it -> it.safe()).config();
    assertThat(updated)
        .matches(it -> it.breakerFailures() == 5 && !it.holdKey() && it.keepOriginal())
        .matches(it -> it.keepPayload().toDays() == 30);
    assertThat(updated.destinations().stream().map(DestinationConfig::onFailure))
        .containsExactly(FailurePolicy.holdKey(), FailurePolicy.holdKey(), FailurePolicy.halt());
  }

  @Test
  void aDefaultThatIsTurnedOffStaysOff() {
    assertThat(admin.createInterface(name).config())
        .matches(it -> it.breakerFailures() == 5 && it.destinations().get(0).maxLosses() == 3)
        .matches(it -> it.keepPayload().toHours() == 24 && it.keepOriginal());

    String other = name + "-off";
    var off = InterfaceConfig.builder().breakerFailures(0).keepPayload(Duration.ZERO);
    off.destination(DestinationConfig.named("a").maxLosses(0).build());
    admin.createInterface(other, off.build());
    admin.pauseInterface(other);
    assertThat(admin.updateInterface(other, it -> it.window(9).destinations("a")).config())
        .matches(it -> it.breakerFailures() == 0 && it.destinations().get(0).maxLosses() == 0)
        .matches(it -> it.keepPayload().isZero() && !it.keepOriginal());
  }

  @Test
  void anUpdateKeepsTheNewerSettingsThatItDoesNotName() {
    StageConfig chained = StageConfig.named("b").chained(true).build();
    var full = InterfaceConfig.builder().stages("a").stage(chained).keptHeaders("MSH-10");
    full.breakerFailures(6);
    InterfaceInfo created =
        admin.createInterface(
            name, full.keepOriginal(true).keepIds(Duration.ofDays(2)).managedBy("x").build());
    var plain = InterfaceConfig.builder().stages("a", "b").window(5000);
    InterfaceInfo kept = admin.updateInterface(name, created.configVersion(), plain.build());
    assertThat(kept.config()).isEqualTo(created.config().toBuilder().window(5000).build());
    send(Message.of("waits"));
    admin.updateInterfaceLive(name, it -> InterfaceConfig.builder().stages("c", "b"));
    kept = admin.updateInterfaceLive(name, it -> plain);
    assertThat(kept.config()).isEqualTo(created.config().toBuilder().window(5000).build());

    plain.stage(chained.toBuilder().chained(false).build()).keptHeaders().keepOriginal(false);
    plain.keepIds(Duration.ZERO);
    assertThat(
            admin.updateInterface(name, kept.configVersion(), plain.managedBy("").build()).config())
        .matches(it -> !it.stages().get(1).chained() && it.keptHeaders().isEmpty())
        .matches(it -> it.keepIds().toHours() <= 24)
        .matches(it -> !it.keepOriginal() && it.managedBy().isEmpty());
  }

  @Test
  void anUpdateKeepsFinalRejectionsUnlessItSetsOnReject() {
    Function<OnReject, InterfaceConfig.Builder> with =
        onReject ->
            InterfaceConfig.builder()
                .safe()
                .stage(StageConfig.named("a").onReject(onReject).build())
                .destinations(List.of(DestinationConfig.named("d").onReject(onReject).build()));
    Function<InterfaceInfo, List<OnReject>> policies =
        it ->
            List.of(
                it.config().stages().get(0).onReject(),
                it.config().destinations().get(0).onReject());
    InterfaceInfo created = admin.createInterface(name, with.apply(OnReject.FINAL).build());
    var plain = InterfaceConfig.builder().safe().stages("a").destinations("d");
    InterfaceInfo kept = admin.updateInterface(name, created.configVersion(), plain.build());
    assertThat(policies.apply(kept)).containsOnly(OnReject.FINAL);
    kept = admin.updateInterfaceLive(name, it -> plain.window(5000));
    assertThat(policies.apply(kept)).containsOnly(OnReject.FINAL);
    InterfaceInfo reset = admin.updateInterfaceLive(name, it -> with.apply(OnReject.FAIL));
    assertThat(policies.apply(reset)).containsOnly(OnReject.FAIL);
  }

  @Test
  void aFirstSequenceCanBePendingAndAHoldIsEndedByItsReason() {
    var options = CreateOptions.defaults().withFirstSequencePending(true).withHeld(true);
    assertThat(admin.createInterface(name, InterfaceConfig.defaults(), options))
        .matches(InterfaceInfo::firstSequencePending);
    assertThat(admin.setFirstSequence(name, 9).firstSequencePending()).isFalse();
    assertThat(admin.holdDelivery(name, "downtime").destination("default").operatorHolds())
        .hasSize(2);
    assertThat(
            admin.endDeliveryHold(name, "", "created held").destination("default").operatorHolds())
        .extracting(hold -> hold.reason())
        .containsExactly("downtime");
  }

  @Test
  void anInterfaceIsCreatedPausedAndDeleted() {
    assertThat(admin.findInterface(name)).isEmpty();
    UUID id = admin.onBehalfOf("tester", "für den Test").createInterface(name).id();
    assertThat(ordo.server().run("audit", "list", name)).contains("tester", "für den Test");
    assertRefused(Reason.INTERFACE_EXISTS, () -> admin.createInterface(name));
    assertThat(admin.ensureInterface(name, InterfaceConfig.defaults()).id()).isEqualTo(id);

    InterfaceInfo paused = admin.pauseInterface(name);
    assertThat(paused.config().paused()).isTrue();
    assertThat(admin.pauseInterface(name).configVersion()).isEqualTo(paused.configVersion());
    assertThat(admin.drainInterface(name).config()).matches(c -> c.draining() && !c.paused());
    assertThat(admin.resumeInterface(name).config()).matches(c -> !c.draining() && !c.paused());

    send(Message.of("a"));
    assertRefused(Reason.NOT_DRAINED, () -> admin.deleteInterface(name));
    admin.deleteInterface(name, true);
    assertRefused(Reason.UNKNOWN_INTERFACE, () -> admin.getInterface(name));
  }

  @Test
  void anInterfaceContinuesAnOldNumberingUnderAHoldAndIsSwitchedBack() throws Exception {
    var options = CreateOptions.defaults().withHeld(true).withFirstSequence(7);
    InterfaceInfo created = admin.createInterface(name, InterfaceConfig.defaults(), options);
    assertThat(created).matches(it -> it.firstSequence() == 7 && it.lastSequence() == 6);
    assertThat(holdReason(created)).isEqualTo("created held");

    List<Long> received = new CopyOnWriteArrayList<>();
    var to = SubscribeTo.of(name).position(new Position(created.id(), created.incarnation(), 6));
    var subscription = client.consumer().start().subscribe(to, d -> received.add(d.sequence()));
    assertThat(subscription.awaitGrant(WAIT_MAX)).isPresent();
    long first = 5_000_000_000L;
    assertThat(admin.setFirstSequence(name, first).firstSequence()).isEqualTo(first);
    UUID id = UUID.randomUUID();
    send(Message.of("a").withId(id));
    assertThat(admin.getInterface(name).destination("default").inFlight()).isZero();
    assertThat(holdReason(admin.endDeliveryHold(name))).isNull();
    await().until(() -> admin.getInterface(name).destination("default").checkpoint() == first);
    assertThat(received).containsOnly(first);
    assertThatThrownBy(() -> admin.setFirstSequence(name, 9)).isInstanceOf(RefusedException.class);

    assertThat(holdReason(admin.holdDelivery(name, "Umzug"))).isEqualTo("Umzug");
    assertThat(holdReason(admin.endDeliveryHold(name, "default"))).isNull();
    admin.drainInterface(name);
    assertThat(admin.switchBack(name).forwarding()).isTrue();
    Ownerships owners =
        admin.ownership(Map.of(name, List.of(UUID.randomUUID(), id), name + "x", List.of(id)));
    assertThat(owners.incarnation()).isEqualTo(created.incarnation());
    assertThat(owners.get(name + "x")).isEmpty();
    Ownership owner = owners.get(name).orElseThrow();
    assertThat(owner).matches(it -> it.forwarding() && !it.accepting());
    assertThat(owner.known()).containsExactly(id);
    assertThatThrownBy(() -> admin.ownershipOfMessages(Map.of(name, List.of(Message.of("no id")))))
        .isInstanceOf(IllegalArgumentException.class);
    assertThat(holdReason(admin.switchOver(name))).isEqualTo("switched over");
  }

  private static String holdReason(InterfaceInfo info) {
    return info.destination("default").operatorHold().map(OperatorHold::reason).orElse(null);
  }

  @Test
  void anUpdateKeepsAConcurrentChange() {
    InterfaceInfo first = admin.createInterface(name);
    AtomicInteger calls = new AtomicInteger();
    InterfaceInfo updated =
        admin.updateInterface(
            name,
            config -> {
              if (calls.getAndIncrement() == 0) {
                admin.pauseInterface(name);
              }
              return config.window(7);
            });
    assertThat(updated.config()).matches(config -> config.paused() && config.window() == 7);
    assertRefused(
        Reason.CONFIG_VERSION,
        () -> admin.updateInterface(name, first.configVersion(), first.config()));
  }

  @Test
  void manyInterfacesAreCreatedAndListedInPages() {
    List<String> names = IntStream.range(1000, 2001).mapToObj(n -> name + "/" + n).toList();
    admin.createInterfaces(names, InterfaceConfig.defaults());
    assertThat(admin.listInterfaces(name + "/").stream().map(InterfaceInfo::name)).isEqualTo(names);
    assertRefused(
        Reason.INTERFACE_EXISTS,
        () -> admin.createInterfaces(names.subList(0, 1), InterfaceConfig.defaults()));
  }

  @Test
  void badArgumentsNameTheField() {
    InterfaceConfig.Builder config = InterfaceConfig.builder();
    assertThatThrownBy(() -> admin.createInterface(name, config.window(-1).build()))
        .hasMessageContaining("window is -1");
    config.window(0).keepRecords(Duration.ofMinutes(90));
    assertThatThrownBy(() -> admin.createInterface(name, config.build()))
        .hasMessageContaining("keepRecords is PT1H30M");
    config
        .keepRecords(Duration.ZERO)
        .stage(StageConfig.named("a").lease(Duration.ofDays(50)).build());
    assertThatThrownBy(() -> admin.createInterface(name, config.build()))
        .hasMessageContaining("lease is PT1200H");
    assertThatThrownBy(() -> admin.onBehalfOf("a".repeat(256), "")).hasMessageContaining("255");
    assertThatThrownBy(() -> admin.timeout(Duration.ZERO)).hasMessageContaining("timeout");
    assertThatThrownBy(() -> admin.setFirstSequence(name, 0))
        .hasMessageContaining("firstSequence is 0");
    assertRefused(Reason.INVALID_FIELD, () -> admin.createInterface(""));
  }

  @Test
  void theStatusNamesTheLeader() {
    admin.createInterface(name);
    ClusterStatus status = admin.clusterStatus();
    assertThat(status.leaderId()).hasValue(status.nodeId());
    assertThat(status.nodes())
        .singleElement()
        .matches(node -> node.role() == ClusterStatus.Role.LEADER)
        .matches(node -> node.address().equals(ordo.address()));
  }

  @Test
  void aWaitingMessageIsExplained() {
    admin.createInterface(name, InterfaceConfig.builder().stages("absent").build());
    UUID id = UUID.randomUUID();
    send(Message.of("a").withId(id).withKey("secret").withHeader("ward", "secret"));

    Explanation why = admin.why(name);
    assertThat(String.join(" ", why.sentences())).contains("absent");
    assertThat(why.head().orElseThrow().messageId()).isEqualTo(id);
    MessageInfo message = admin.getMessage(name, id);
    assertThat(message).isEqualTo(admin.getMessage(name, 1));
    assertThat(message.status()).isEqualTo(MessageInfo.Status.PENDING);
    assertThat(message.events().get(0).kind()).isEqualTo(MessageEvent.Kind.ACCEPTED);
    assertThat(message.attributes().orElseThrow().keyText()).isEqualTo("secret");
    assertThat(message.toString()).doesNotContain("secret");
    assertRefused(Reason.UNKNOWN_MESSAGE, () -> admin.getMessage(name, 2));
  }

  @Test
  void deadLettersAreListedReadRedrivenAndDiscarded() {
    admin.createInterface(name, InterfaceConfig.builder().stages(name).build());
    try (Producer producer = client.producer().start();
        Worker worker = client.worker().stage(name, a -> Outcome.reject("invalid")).start()) {
      for (int n = 1; n <= 1001; n++) {
        var _ = producer.sendAsync(name, Message.of("secret " + n).withHeader("h", "secret"));
      }
      await().until(() -> admin.getInterface(name).watermark() == 1001);
    }
    assertThat(admin.listDeadLetters(name).map(DeadLetter::sequence))
        .isEqualTo(LongStream.rangeClosed(1, 1001).boxed().toList());
    await()
        .untilAsserted(() ->
            assertThat(admin.problems(name).problems())
                .anyMatch(p -> p.kind() == Problem.Kind.DEAD_LETTERS && p.count() == 1001));

    DeadLetterDetails details = admin.getDeadLetter(name, 2);
    assertThat(details.deadLetter().cause()).isEqualTo(DeadLetter.Cause.REJECTED);
    assertThat(details.deadLetter().reason()).isEqualTo("invalid");
    assertThat(details.contents().orElseThrow().decode(UTF_8)).isEqualTo("secret 2");
    assertThat(details.contents().orElseThrow().headers()).isEqualTo(Map.of("h", "secret"));
    assertThat(details.toString()).doesNotContain("secret");

    assertThat(admin.redriveDeadLetter(name, 2)).isEqualTo(new Redrive(1002, false, 0));
    admin.discardDeadLetter(name, 1);
    assertRefused(Reason.UNKNOWN_DEAD_LETTER, () -> admin.discardDeadLetter(name, 1));
  }

  @Test
  void aHeldDestinationIsResumedAndItsDeadLetterDiscarded() {
    admin.createInterface(name, InterfaceConfig.builder().destinations("lab").build());
    send(Message.of("a"));
    AtomicInteger calls = new AtomicInteger();
    client
        .consumer()
        .start()
        .subscribeAnswering(
            SubscribeTo.of(name).destination("lab"),
            d -> calls.getAndIncrement() == 0 ? Answer.hold("check", false) : Answer.reject("no"));
    await().until(() -> admin.getInterface(name).destination("lab").held());
    admin.resumeDelivery(name, "lab");
    await().until(() -> admin.getInterface(name).deadLetters() == 1);
    assertThat(admin.getDeadLetter(name, 1, "lab").deadLetter().destination()).isEqualTo("lab");
    admin.discardDeadLetter(name, 1, "lab");
    assertThat(admin.listDeadLetters(name)).isEmpty();
  }
}
