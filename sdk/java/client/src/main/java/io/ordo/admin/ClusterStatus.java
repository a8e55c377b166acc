package io.ordo.admin;

import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.UUID;

/**
 * The cluster as one node sees it.
 *
 * @param clusterId empty before the cluster is initialized
 * @param nodeId the node that responded
 * @param version its version
 * @param leaderId the node that it believes to be the leader
 * @param leaderConfirmed whether it is the leader, and a quorum has just confirmed that
 * @param term its Raft term
 * @param appliedIndex the last log index that it has applied
 * @param nodes the members
 * @param problems sentences about nodes that need attention
 * @param featureLevel the cluster's feature level
 * @param incarnation 1 until the first restore, and higher after each one
 * @param heldInterfaces the number of interfaces that are held since a restore
 * @param caller the identity of this client; empty if it has none
 */
public record ClusterStatus(
    Optional<UUID> clusterId,
    long nodeId,
    String version,
    OptionalLong leaderId,
    boolean leaderConfirmed,
    long term,
    long appliedIndex,
    List<Node> nodes,
    List<String> problems,
    int featureLevel,
    int incarnation,
    long heldInterfaces,
    String caller) {
  /** Copies the lists. */
  public ClusterStatus {
    nodes = List.copyOf(nodes);
    problems = List.copyOf(problems);
  }

  /**
   * A member of the cluster.
   *
   * @param id the node id
   * @param address its address for clients
   * @param role {@code UNKNOWN} if the responding node cannot tell
   * @param matchedIndex the last log index known to be replicated there
   */
  public record Node(long id, String address, Role role, long matchedIndex) {}

  /** A member's role in Raft. */
  public enum Role {
    /** It serves clients. */
    LEADER,
    /** It replicates and votes. */
    FOLLOWER,
    /** It replicates without a vote. */
    LEARNER,
    /** It is running for election. */
    CANDIDATE,
    /** A value that this client does not know, from a newer server. */
    UNKNOWN
  }
}
