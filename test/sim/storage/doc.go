// Package storage simulates a single node's whole storage path and injects disk faults. It contains
// only tests.
//
// The simulation runs the real engine (internal/jetstream). The log is on an in-memory disk
// (simfs), and the databases are tmpfs files whose power can be cut (simbolt). Everything runs
// inside testing/synctest, which simulates time and detects goroutines that block forever.
//
// A seed determines the workload: publishes with message IDs and expected sequences, limits,
// last-value subjects, consumers that fetch, acknowledge and reject, purges, deletions, stream
// creation, updates and deletion, batches from an edge, checkpoints, hours of idle time, and clocks
// that are set back.
//
// A life is one run of the node, from start to end. The seed also determines how each life ends:
//
//   - a clean stop or a kill;
//   - a power cut between two operations, or during a write, a directory change, a database commit,
//     recovery or a sweep;
//   - a failed write or sync, after which the process must exit.
//
// After each life, the store is reopened and compared with a model (model_test.go). All commands go
// through one log, so the state of all streams must equal the result of some prefix of all
// operations. That prefix must include every acknowledged operation. Each message must appear once,
// in order, with the same bytes and timestamp, and no other message may appear. Deletions, purges,
// acknowledgements and configurations must persist, and each position must match exactly the
// messages that it covers.
//
//	go test ./test/sim/storage                      a quick run
//	go test ./test/sim/storage -seeds 2000          2000 seeds
//	go test ./test/sim/storage -seed 17 -v          one seed, with a trace
//
// A seed determines everything except the scheduling of the engine's goroutines. Reproducing a
// failure may therefore take several tries; -tries 20 repeats a seed.
//
// TestTwin runs the same simulation with the same checks and one more stream. A second node, the
// twin, then applies the committed records with its own disk, damage and clock, and must reach the
// same states. It detects the mutants applyclock, damagedlimit and liveinterest.
//
//	go test ./test/sim/storage -run Twin -seed 17 -v
//
// TestCrashInSwap crashes at each step while a rebuilt import replaces the old one.
//
// TestMQTTModel runs MQTT clients with persistent sessions through power cuts and takeovers. It takes
// the flags -seeds, -first and -full. TestMQTTScale, with -sessions 10000, compares the cost of sessions
// and retained topics with that of a tenth.
//
// TestBroken checks that the simulation detects real faults. Within a few dozen seeds it must
// detect a disk whose fsync, directory fsync or bbolt syncs do nothing, or whose failed fsync is
// retried. The simulation also detects the mutants nofsync, ackearly and splitposition
// within ten seeds. It cannot detect the mutants in storage/vfs, which lies
// below the simulated disk, or mutants that need damaged bytes.
package storage
