package ledger

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/simfs"
	"petiole/node/ops/storagetool"
	"petiole/sync/export"
	"petiole/sync/transfer"
)

func (r *run) log() *slog.Logger { return slog.New(slog.NewTextHandler(r.T.Output(), nil)) }

// publishCopies publishes to the origin of a mirror that takes only some of its messages. It then
// purges the origin, so that the mirror has the only copies.
func (r *run) publishCopies() bool {
	if r.maxStore > 0 { // the mirror might not find room for a message that the origin has accepted
		return false
	}
	for range 1 + r.rng.IntN(6) {
		r.send("m", false)
		for range r.rng.IntN(3) {
			r.request("n", payload(0, false))
		}
	}
	time.Sleep(time.Second)
	r.request("$JS.API.STREAM.PURGE.ORIGIN", nil)
	return true
}

// togglePause pauses the exports by the monthly budget or by their schedule, or resumes them. The
// budget changes while the link runs.
func (r *run) togglePause() bool {
	if r.unconfirmed { // the model could not tell which of the unconfirmed messages the hub has rejected
		return false
	}
	if r.pause == notPaused {
		r.pause = pick(r, byBudget, bySchedule)
	} else {
		r.pause = notPaused
	}
	if r.reload(); r.pause == byBudget && !r.useUpBudget() {
		r.pause = bySchedule
		r.reload()
	}
	r.note("  %d", r.pause)
	return true
}

// stallHub restarts the edge while its batches wait for the hub's disk. The wait outlasts all of the
// link's timeouts.
func (r *run) stallHub() bool {
	if !r.flowing() {
		return false
	}
	until := time.Now().Add(pick(r, transfer.DrainTimeout, 4*transfer.DrainTimeout))
	r.hub.Disk.Logs.SetHook(func(op simfs.Op, _ string) error {
		if op == simfs.OpSync {
			time.Sleep(time.Until(until))
		}
		return nil
	})
	for range 1 + r.rng.IntN(4) {
		r.send(pick(r, "a", "x"), false)
		time.Sleep(10 * time.Millisecond)
	}
	r.edge.Stop()
	r.startEdge()
	time.Sleep(time.Until(until))
	return true
}

// damageAtHub overwrites one message in the hub's files, and salvages them.
func (r *run) damageAtHub() bool {
	if !r.flowing() || r.replaced || r.restored { // the edge may not count all of the hub's messages as its own
		return false
	}
	var ids []int
	for id, m := range r.model.messages {
		if m.fate == stored && r.hub.damaged[id] == "" {
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 {
		return false
	}
	slices.Sort(ids)
	id := pick(r, ids...)
	r.note("  %d", id)
	r.hub.Stop()
	r.hub.EditStore(func(dir string) {
		intact := payload(id, false)
		for _, path := range must(filepath.Glob(filepath.Join(dir, "streams", "*", "msgs.db"))) {
			check(os.WriteFile(path, bytes.ReplaceAll(must(os.ReadFile(path)), intact, make([]byte, len(intact))), 0o600))
		}
		store := must(storagetool.Open(dir))
		must(store.Salvage(context.Background(), storagetool.SalvageOptions{Log: r.log()}))
		check(store.Close())
	})
	r.hub.damaged[id] = r.model.messages[id].to
	r.hub.Start()
	return true
}

// purgeInAnotherYear purges a stream, and has the ledgers count that by a clock that is a year
// ahead or slow. The ledgers read the simulated clock, which cannot leap. So the test stops the link,
// and updates them itself.
func (r *run) purgeInAnotherYear() bool {
	const year = 365 * 24 * time.Hour
	edge := r.edge.Node()
	unlinked := *edge.Config()
	unlinked.Uplink = nil
	must(edge.Reload(&unlinked))
	var specs []export.Spec
	for _, x := range r.exports {
		specs = append(specs, export.Spec{Stream: x.Stream, Subjects: x.Subjects, To: x.To})
	}
	ledgers := export.OpenLedgers(export.Engine(edge.Engine), export.Meta(edge.Engine.Meta()), specs, r.log())
	r.purge()
	synctest.Wait()
	ledgers.Update(time.Now().Add(pick(r, year, -year)))
	check(ledgers.Save(time.Now()))
	r.reload()
	return true
}
