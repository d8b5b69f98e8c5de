// Package cluster simulates a cluster under faults. It has tests only.
//
// Three or five whole nodes (broker, engine and hub/host/member) run in one testing/synctest bubble. Their
// logs are on simfs, their databases on simbolt, their connections on simnet. The logs are small, so
// a node that was away needs snapshots or backfills. Clients speak the NATS protocol to random nodes. They publish
// with message ids, consume, work off a queue, compare and set keys, purge, delete, scale a stream,
// move leaders, and create and delete streams.
//
// A run has several lives. Each life applies faults to the traffic, ends them, and then checks:
//
//   - Every stream takes messages again, and its replicas have the same digest. So does the meta group.
//   - Every acknowledged message is there once, at its sequence. Sequences rise with real time.
//   - Whatever a client has read stays true.
//   - Consumers got every message, and none again after its acknowledgement was confirmed.
//   - The history of each key is linearizable.
//   - No stream is gone unless a client deleted it, and none has come back.
//
// The faults are powercut, blackout, ambush (cuts during repairs and moves), kill, restart, partition,
// burst (large messages over a slow route), pause, slow, full, ioerror, clock, operator (drains and
// moves), and on one node flip, truncate, lose and rollback (an older image of the whole disk).
// "damage" names the last four.
//
//	go test ./test/sim/cluster                                            a quick run
//	go test ./test/sim/cluster -run Seeds -v -seeds 450 -faults damage    more seeds, of some faults
//	go test ./test/sim/cluster -run Seeds -first 17 -seeds 1 -tries 20 -logs /tmp
//
// TestMQTT has other clients: MQTT publishers and subscribers with persistent sessions, which move
// between the nodes. It takes the same flags.
//
// The tests named TestMove… have several clusters, and move streams between them. They cut power or the
// gateway right after a chosen step. With PETIOLE_FULL=1 they try each fault after each step, and -first varies the seed.
//
// A seed does not decide the order of goroutines or Raft's timeouts, so a failure may need several
// tries. -logs keeps the whole log of each failed run. With -tally FILE an interrupted command
// continues where it stopped, and adds up its counts.
//
// A pause stops a node's network and its log's syncs, but not its timers. Only the replicated log's
// syncs take time. A wall clock changes only with a restart.
// Damage spares the last batch of a log, which looks like a torn write.
package cluster
