// Package ledger checks that every message is accounted for. It runs the shipped edge and hub on
// [petiole/test/scenario]. A simulated operator edits, reloads, purges, deletes, fills, revokes, kills,
// restores and replaces at random. Disks stall and are damaged, clocks leap, and budgets and schedules
// pause the exports. After each action the ledgers (message counts) of edge and hub must equal
// those of a model that tracks every single message.
//
//	go test ./test/scenario/ledger -seeds 2000
//	go test ./test/scenario/ledger -v -first 17 -seeds 1        # one seed, with its actions and logs
//	go run ./test/faults/mutants omitdropped                  # it must notice a count that is left out
//
// A seed fixes the actions, but not how goroutines interleave.
package ledger
