package io.ordo;

import io.ordo.admin.ClusterStatus;
import io.ordo.admin.CreateOptions;
import io.ordo.admin.DeadLetter;
import io.ordo.admin.DeadLetterDetails;
import io.ordo.admin.Explanation;
import io.ordo.admin.InterfaceConfig;
import io.ordo.admin.InterfaceInfo;
import io.ordo.admin.LaterMessages;
import io.ordo.admin.MessageInfo;
import io.ordo.admin.Ownerships;
import io.ordo.admin.Problems;
import io.ordo.admin.Redrive;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import ordo.v1.Admin.ChangeInterfacesRequest;
import ordo.v1.Admin.DeleteInterfaceRequest;
import ordo.v1.Admin.DiscardDeadLetterRequest;
import ordo.v1.Admin.EndDeliveryHoldRequest;
import ordo.v1.Admin.ExplainInterfaceRequest;
import ordo.v1.Admin.GetClusterStatusRequest;
import ordo.v1.Admin.GetDeadLetterRequest;
import ordo.v1.Admin.GetInterfaceRequest;
import ordo.v1.Admin.GetMessageRequest;
import ordo.v1.Admin.GetOwnershipRequest;
import ordo.v1.Admin.HoldDeliveryRequest;
import ordo.v1.Admin.Interface;
import ordo.v1.Admin.InterfaceChange;
import ordo.v1.Admin.ListDeadLettersRequest;
import ordo.v1.Admin.ListDeadLettersResponse;
import ordo.v1.Admin.ListInterfacesRequest;
import ordo.v1.Admin.ListInterfacesResponse;
import ordo.v1.Admin.OwnershipQuery;
import ordo.v1.Admin.RedriveDeadLetterRequest;
import ordo.v1.Admin.ResumeDeliveryRequest;
import ordo.v1.Admin.SetFirstSequenceRequest;
import ordo.v1.Admin.SetForwardingRequest;
import ordo.v1.Admin.UpdateInterfaceRequest;
import ordo.v1.AdminServiceGrpc;
import ordo.v1.Status.ListProblemsRequest;
import ordo.v1.StatusServiceGrpc;

/**
 * Administrative calls. Instances are immutable and thread-safe.
 *
 * <p>Each call blocks, finds the leader, and throws an {@link OrdoException} if it fails. Reads are
 * repeated until the timeout. A change is repeated only if it was certainly not executed; after an
 * {@link OutcomeUnknownException}, read the state before you try again.
 */
public final class Admin {
  private static final int PAGE_ITEMS = 1000;
  private static final int UPDATE_TRIES = 10;

  private final Caller caller;

  Admin(Caller caller) {
    this.caller = caller;
  }

  /**
   * Returns a copy whose changes are recorded in the audit trail with a name (at most 255 bytes)
   * and a reason (at most 1,024 bytes). The name counts only if the client has no identity.
   */
  public Admin onBehalfOf(String actor, String why) {
    return new Admin(caller.onBehalfOf(actor, why));
  }

  /** Returns a copy with another timeout for each request, including its retries. Default 10 s. */
  public Admin timeout(Duration timeout) {
    return new Admin(caller.withTimeout(timeout));
  }

  /** Creates an interface without stages and with one destination. */
  public InterfaceInfo createInterface(String name) {
    return createInterface(name, InterfaceConfig.defaults());
  }

  /** Creates an interface, or fails with {@link Reason#INTERFACE_EXISTS}. */
  public InterfaceInfo createInterface(String name, InterfaceConfig config) {
    return createInterface(name, config, CreateOptions.defaults());
  }

  /** Like {@link #createInterface(String, InterfaceConfig)}, held or with a first sequence. */
  public InterfaceInfo createInterface(String name, InterfaceConfig config, CreateOptions options) {
    var request =
        ConfigMapping.creation(config)
            .setName(name)
            .setHeld(options.held())
            .setFirstSequencePending(options.firstSequencePending());
    if (options.firstSequence() > 1) {
      request.setFirstSequence(options.firstSequence());
    }
    var response = caller.change(AdminServiceGrpc.getCreateInterfaceMethod(), request.build());
    return AdminMapping.interfaceInfo(response.getInterface());
  }

  /** Creates an interface unless it exists. An existing one keeps its own configuration. */
  public InterfaceInfo ensureInterface(String name, InterfaceConfig config) {
    try {
      return findInterface(name).orElseGet(() -> createInterface(name, config));
    } catch (RefusedException e) {
      if (e.reason() != Reason.INTERFACE_EXISTS) {
        throw e;
      }
      return getInterface(name);
    }
  }

  /**
   * Creates interfaces with the same configuration, 1,000 in each request. This is not atomic: if
   * one is refused, its error is thrown, and others may have been created.
   */
  public void createInterfaces(Collection<String> names, InterfaceConfig config) {
    var create = ConfigMapping.creation(config);
    List<String> all = List.copyOf(names);
    for (int from = 0; from < all.size(); from += PAGE_ITEMS) {
      var request = ChangeInterfacesRequest.newBuilder();
      for (String name : all.subList(from, Math.min(from + PAGE_ITEMS, all.size()))) {
        request.addChanges(InterfaceChange.newBuilder().setCreate(create.setName(name)));
      }
      var response = caller.change(AdminServiceGrpc.getChangeInterfacesMethod(), request.build());
      for (var result : response.getResultsList()) {
        if (!result.getError().isEmpty()) {
          Refusal refusal = Refusal.ofItem(result.getReasonValue(), result.getError());
          throw Reason.of(result.getReasonValue()) == Reason.OUTCOME_UNKNOWN
              ? new OutcomeUnknownException(refusal)
              : new RefusedException(refusal);
        }
      }
    }
  }

  /** Returns an interface, or fails with {@link Reason#UNKNOWN_INTERFACE}. */
  public InterfaceInfo getInterface(String name) {
    return AdminMapping.interfaceInfo(read(name));
  }

  /** Returns an interface if it exists. */
  public Optional<InterfaceInfo> findInterface(String name) {
    try {
      return Optional.of(getInterface(name));
    } catch (RefusedException e) {
      if (e.reason() != Reason.UNKNOWN_INTERFACE) {
        throw e;
      }
      return Optional.empty();
    }
  }

  /** Returns all interfaces whose names begin with {@code prefix}, ordered by name. */
  public List<InterfaceInfo> listInterfaces(String prefix) {
    return Pages.stream(
            interfacesAfter(prefix, ""),
            ListInterfacesResponse::getInterfacesList,
            ListInterfacesResponse::getMore,
            page -> interfacesAfter(prefix, Pages.last(page.getInterfacesList()).getName()))
        .map(AdminMapping::interfaceInfo)
        .toList();
  }

  /**
   * Replaces an interface's configuration, or fails with {@link Reason#CONFIG_VERSION} if {@code
   * configVersion} is no longer the current version. An {@link io.ordo.admin.OptionalSetting} that
   * the program has not set keeps its value.
   */
  public InterfaceInfo updateInterface(String name, long configVersion, InterfaceConfig config) {
    return write(
        update(name).setConfigVersion(configVersion).setConfig(ConfigMapping.toWire(config)));
  }

  /**
   * Changes some settings, as in {@code updateInterface("orders", c -> c.window(1000))}. If another
   * update comes first, {@code change} is applied again to the new configuration.
   */
  public InterfaceInfo updateInterface(String name, UnaryOperator<InterfaceConfig.Builder> change) {
    return modify(update(name), onWire(change));
  }

  /**
   * Like {@link #updateInterface(String, UnaryOperator)}, but it may add, remove and reorder stages
   * while there are messages or dead letters. Those keep the stages under which they were accepted.
   */
  public InterfaceInfo updateInterfaceLive(
      String name, UnaryOperator<InterfaceConfig.Builder> change) {
    return modify(update(name).setLive(true), onWire(change));
  }

  /**
   * Refuses ingest and assigns no more work. Released messages are still delivered. Ends a drain.
   */
  public InterfaceInfo pauseInterface(String name) {
    return modify(
        update(name), config -> config.toBuilder().setPaused(true).setDraining(false).build());
  }

  /** Refuses ingest and lets existing messages finish. It does not wait for them. */
  public InterfaceInfo drainInterface(String name) {
    return modify(
        update(name), config -> config.toBuilder().setPaused(false).setDraining(true).build());
  }

  /** Ends a pause or a drain. */
  public InterfaceInfo resumeInterface(String name) {
    return modify(
        update(name), config -> config.toBuilder().setPaused(false).setDraining(false).build());
  }

  /**
   * Sets the sequence of the first message, from 1 to 10^14, of an interface that has never had a
   * message. The current value is always accepted, and changes nothing unless it is pending.
   *
   * <p>Set it before a receiver presents the old system's last number as a {@link Position}, or
   * that position is refused.
   */
  public InterfaceInfo setFirstSequence(String name, long firstSequence) {
    long checked = CreateOptions.defaults().withFirstSequence(firstSequence).firstSequence();
    var request = SetFirstSequenceRequest.newBuilder().setInterface(name).setFirstSequence(checked);
    var response = caller.change(AdminServiceGrpc.getSetFirstSequenceMethod(), request.build());
    return AdminMapping.interfaceInfo(response.getInterface());
  }

  /**
   * Marks an interface as switched back: it refuses new messages, and a JMS bridge forwards them to
   * the old system. It must be draining, drained and without dead letters.
   */
  public InterfaceInfo switchBack(String name) {
    return setForwarding(name, true);
  }

  /**
   * Clears the mark of {@link #switchBack}, ends the drain, and puts an operator hold on every
   * destination. An interface without the mark stays as it is.
   */
  public InterfaceInfo switchOver(String name) {
    return setForwarding(name, false);
  }

  /**
   * Returns which interfaces exist, which are switched back, and which of the given message ids
   * they have accepted. The result reflects every change that had completed before the call. One
   * call takes at most 1,000 interfaces and 10,000 ids, and needs the role {@code producer} on
   * each.
   */
  public Ownerships ownership(Map<String, List<UUID>> messageIds) {
    var builder = GetOwnershipRequest.newBuilder();
    messageIds.forEach((name, ids) ->
        builder.addInterfaces(
            OwnershipQuery.newBuilder()
                .setInterface(name)
                .addAllMessageIds(ids.stream().map(Wire::bytes).toList())));
    return readOwnership(builder.build());
  }

  /**
   * Like {@link #ownership}, but also compares contents. An interface that is not accepting then
   * knows a message for {@link InterfaceConfig#keepIds()}, however many have followed it.
   *
   * @throws IllegalArgumentException if a message has no {@linkplain Message#withId id}
   */
  public Ownerships ownershipOfMessages(Map<String, List<Message>> messages) {
    var request = GetOwnershipRequest.newBuilder();
    messages.forEach((name, own) -> request.addInterfaces(ownershipQuery(name, own)));
    return readOwnership(request.build());
  }

  private static OwnershipQuery ownershipQuery(String name, List<Message> messages) {
    var query = OwnershipQuery.newBuilder().setInterface(name);
    for (Message message : messages) {
      if (message.wire.getMessageId().isEmpty()) {
        throw new IllegalArgumentException("a message has no id; set it with Message.withId");
      }
      query
          .addMessageIds(message.wire.getMessageId())
          .addDigests(TraceHeaders.digest(message.wire));
    }
    return query.build();
  }

  private Ownerships readOwnership(GetOwnershipRequest request) {
    return AdminMapping.ownerships(
        request, caller.read(AdminServiceGrpc.getGetOwnershipMethod(), request));
  }

  /** Deletes an interface that is drained and has no dead letters. */
  public void deleteInterface(String name) {
    deleteInterface(name, false);
  }

  /** Deletes an interface; with {@code discard}, also if messages and dead letters are lost. */
  public void deleteInterface(String name, boolean discard) {
    var request = DeleteInterfaceRequest.newBuilder().setName(name).setDiscard(discard);
    caller.change(AdminServiceGrpc.getDeleteInterfaceMethod(), request.build());
  }

  /** Returns the cluster as one node sees it: the leader, if the client knows it. */
  public ClusterStatus clusterStatus() {
    return AdminMapping.clusterStatus(
        caller.call(
            Calls.Kind.READ_ANYWHERE,
            AdminServiceGrpc.getGetClusterStatusMethod(),
            GetClusterStatusRequest.getDefaultInstance()));
  }

  /** Returns what needs attention on the interfaces whose names begin with {@code prefix}. */
  public Problems problems(String prefix) {
    var request = ListProblemsRequest.newBuilder().setPrefix(prefix).setLimit(PAGE_ITEMS).build();
    return AdminMapping.problems(caller.read(StatusServiceGrpc.getListProblemsMethod(), request));
  }

  /** Explains what an interface is waiting for. */
  public Explanation why(String name) {
    var request = ExplainInterfaceRequest.newBuilder().setInterface(name).build();
    return AdminMapping.explanation(
        caller.read(AdminServiceGrpc.getExplainInterfaceMethod(), request));
  }

  /** Returns a message's state and history, or fails with {@link Reason#UNKNOWN_MESSAGE}. */
  public MessageInfo getMessage(String name, long sequence) {
    return getMessage(GetMessageRequest.newBuilder().setInterface(name).setSequence(sequence));
  }

  /** Like {@link #getMessage(String, long)}, by the message's id. */
  public MessageInfo getMessage(String name, UUID messageId) {
    return getMessage(
        GetMessageRequest.newBuilder().setInterface(name).setMessageId(Wire.bytes(messageId)));
  }

  private MessageInfo getMessage(GetMessageRequest.Builder request) {
    var response = caller.read(AdminServiceGrpc.getGetMessageMethod(), request.build());
    return AdminMapping.message(response.getMessage(), response.getWithheld());
  }

  /**
   * Returns an interface's dead letters in sequence order. The stream fetches further pages as it
   * is read, so its operations can throw an {@link OrdoException} too.
   */
  public Stream<DeadLetter> listDeadLetters(String name) {
    return Pages.stream(
            deadLettersAfter(name, 0),
            ListDeadLettersResponse::getDeadLettersList,
            ListDeadLettersResponse::getMore,
            page -> deadLettersAfter(name, Pages.last(page.getDeadLettersList()).getSequence()))
        .map(AdminMapping::deadLetter);
  }

  /** Returns the dead letter of a message that failed in a stage. */
  public DeadLetterDetails getDeadLetter(String name, long sequence) {
    return getDeadLetter(name, sequence, "");
  }

  /** Returns a dead letter; {@code destination} is that of {@link DeadLetter#destination}. */
  public DeadLetterDetails getDeadLetter(String name, long sequence, String destination) {
    var request = GetDeadLetterRequest.newBuilder();
    request.setInterface(name).setSequence(sequence).setDestination(destination);
    return AdminMapping.deadLetterDetails(
        caller.read(AdminServiceGrpc.getGetDeadLetterMethod(), request.build()));
  }

  /** Redrives the dead letter of a message that failed in a stage. */
  public Redrive redriveDeadLetter(String name, long sequence) {
    return redriveDeadLetter(name, sequence, "");
  }

  /**
   * Puts a dead letter back to work: in place if it is not released, and otherwise at the tail.
   * {@code destination} is that of {@link DeadLetter#destination}. It is refused if later messages
   * were delivered; see {@link LaterMessages}.
   */
  public Redrive redriveDeadLetter(String name, long sequence, String destination) {
    return redriveDeadLetter(name, sequence, destination, LaterMessages.REFUSE);
  }

  /** Redrives a dead letter, and decides about the later messages that were delivered. */
  public Redrive redriveDeadLetter(
      String name, long sequence, String destination, LaterMessages later) {
    var request = RedriveDeadLetterRequest.newBuilder();
    request.setInterface(name).setSequence(sequence).setDestination(destination);
    request.setRepeatLater(later == LaterMessages.REPEAT);
    request.setOutOfOrder(later == LaterMessages.OUT_OF_ORDER);
    var response = caller.change(AdminServiceGrpc.getRedriveDeadLetterMethod(), request.build());
    return new Redrive(response.getSequence(), response.getInPlace(), response.getOvertakenByKey());
  }

  /** Deletes the dead letter of a message that failed in a stage. */
  public void discardDeadLetter(String name, long sequence) {
    discardDeadLetter(name, sequence, "");
  }

  /** Deletes a dead letter; {@code destination} is that of {@link DeadLetter#destination}. */
  public void discardDeadLetter(String name, long sequence, String destination) {
    var request = DiscardDeadLetterRequest.newBuilder();
    request.setInterface(name).setSequence(sequence).setDestination(destination);
    caller.change(AdminServiceGrpc.getDiscardDeadLetterMethod(), request.build());
  }

  /**
   * Ends a destination's pause or hold, so that its next message is sent now. The hold of a
   * receiver that is ahead after a restore is not ended, and fails with {@link Reason#HELD}. An
   * operator hold is ended only by {@link #endDeliveryHold}.
   */
  public void resumeDelivery(String name, String destination) {
    var request = ResumeDeliveryRequest.newBuilder().setInterface(name).setDestination(destination);
    caller.change(AdminServiceGrpc.getResumeDeliveryMethod(), request.build());
  }

  /** Like {@link #holdDelivery(String, String, String)}, for all destinations. */
  public InterfaceInfo holdDelivery(String name, String reason) {
    return holdDelivery(name, "", reason);
  }

  /**
   * Puts an operator hold on a destination, or on all if {@code destination} is empty: nothing more
   * is sent until {@link #endDeliveryHold}. Deliveries that were already sent can still be
   * answered. The reason has at most 255 bytes. A destination has one hold for each reason, up to
   * 8.
   */
  public InterfaceInfo holdDelivery(String name, String destination, String reason) {
    var request = HoldDeliveryRequest.newBuilder();
    request.setInterface(name).setDestination(destination).setReason(reason);
    var response = caller.change(AdminServiceGrpc.getHoldDeliveryMethod(), request.build());
    return AdminMapping.interfaceInfo(response.getInterface());
  }

  /** Like {@link #endDeliveryHold(String, String)}, for all destinations. */
  public InterfaceInfo endDeliveryHold(String name) {
    return endDeliveryHold(name, "");
  }

  /**
   * Ends all operator holds of a destination, or of all if {@code destination} is empty. Other
   * holds and pauses stay.
   */
  public InterfaceInfo endDeliveryHold(String name, String destination) {
    var request = EndDeliveryHoldRequest.newBuilder();
    return endDeliveryHold(request.setInterface(name).setDestination(destination));
  }

  /**
   * Like {@link #endDeliveryHold(String, String)}, but ends only the hold with exactly this reason.
   */
  public InterfaceInfo endDeliveryHold(String name, String destination, String reason) {
    var request = EndDeliveryHoldRequest.newBuilder();
    request.setInterface(name).setDestination(destination).setReason(reason);
    return endDeliveryHold(request);
  }

  private InterfaceInfo endDeliveryHold(EndDeliveryHoldRequest.Builder request) {
    var response = caller.change(AdminServiceGrpc.getEndDeliveryHoldMethod(), request.build());
    return AdminMapping.interfaceInfo(response.getInterface());
  }

  private InterfaceInfo setForwarding(String name, boolean forwarding) {
    var request = SetForwardingRequest.newBuilder().setInterface(name).setForwarding(forwarding);
    var response = caller.change(AdminServiceGrpc.getSetForwardingMethod(), request.build());
    return AdminMapping.interfaceInfo(response.getInterface());
  }

  private Interface read(String name) {
    var request = GetInterfaceRequest.newBuilder().setName(name).build();
    return caller.read(AdminServiceGrpc.getGetInterfaceMethod(), request).getInterface();
  }

  private static UpdateInterfaceRequest.Builder update(String name) {
    return UpdateInterfaceRequest.newBuilder().setName(name).setZeroIsOff(true);
  }

  private static UnaryOperator<ordo.v1.Admin.InterfaceConfig> onWire(
      UnaryOperator<InterfaceConfig.Builder> change) {
    return config ->
        ConfigMapping.toWire(change.apply(ConfigMapping.fromWire(config).toBuilder()).build());
  }

  private InterfaceInfo write(UpdateInterfaceRequest.Builder request) {
    var response = caller.change(AdminServiceGrpc.getUpdateInterfaceMethod(), request.build());
    return AdminMapping.interfaceInfo(response.getInterface());
  }

  private InterfaceInfo modify(
      UpdateInterfaceRequest.Builder request, UnaryOperator<ordo.v1.Admin.InterfaceConfig> change) {
    for (int tries = 1; ; tries++) {
      Interface current = read(request.getName());
      var config = change.apply(current.getConfig());
      // A node may leave out a setting that has its default.
      if (ConfigMapping.fromWire(config).equals(ConfigMapping.fromWire(current.getConfig()))) {
        return AdminMapping.interfaceInfo(current);
      }
      // The mask also names the optional settings, so those that are absent need their values.
      var whole = ConfigMapping.completed(config, current.getConfig());
      request.setConfig(whole).setUpdateMask(ConfigMapping.KNOWN_SETTINGS);
      try {
        return write(request.setConfigVersion(current.getConfigVersion()));
      } catch (RefusedException e) {
        if (e.reason() != Reason.CONFIG_VERSION || tries == UPDATE_TRIES) {
          throw e;
        }
      }
    }
  }

  private ListInterfacesResponse interfacesAfter(String prefix, String after) {
    var request = ListInterfacesRequest.newBuilder().setPrefix(prefix).setAfter(after);
    return caller.read(AdminServiceGrpc.getListInterfacesMethod(), request.build());
  }

  private ListDeadLettersResponse deadLettersAfter(String name, long sequence) {
    var request = ListDeadLettersRequest.newBuilder().setInterface(name).setAfterSequence(sequence);
    return caller.read(AdminServiceGrpc.getListDeadLettersMethod(), request.build());
  }
}
