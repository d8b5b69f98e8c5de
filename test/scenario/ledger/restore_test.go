package ledger

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/transfertest"
	"petiole/sync/transfer"
)

// withExport runs test on a shop whose edge has one export.
func withExport(t *testing.T, x transfer.Export, test func(*testing.T, *run)) {
	script(t, 1, func(t *testing.T, r *run) {
		r.open(x)
		test(t, r)
	})
}

func (n *node) put(subject string, ids ...int) {
	for _, id := range ids {
		n.ask(subject, payload(id, false))
	}
}

// expectAll lets the export finish, and compares the hub's stream ALL and both ledgers.
func (r *run) expectAll(t *testing.T, want string, surplus uint64) {
	t.Helper()
	time.Sleep(time.Minute)
	r.settle()
	var ids []int
	r.hub.messages(func(stream string, id int) {
		if stream == "ALL" {
			ids = append(ids, id)
		}
	})
	if slices.Sort(ids); fmt.Sprint(ids) != want {
		t.Errorf("the hub has %v, want %s", ids, want)
	}
	for _, e := range []fleet.Edge{r.page(), *r.atHub()} {
		if l := sum(e.Exports); l.Stored != uint64(len(ids)) || l.Waiting+l.Lost.Total().Msgs > 0 || l.PossibleDuplicates.Msgs != surplus {
			t.Errorf("with %v at the hub: %s, surplus %d", ids, describe(&l), l.PossibleDuplicates.Msgs)
		}
	}
}

// A restored stream copies its origins' messages again, and exports each once.
func TestRestoredCopies(t *testing.T) {
	hub := &api.ExternalStream{APIPrefix: api.HubAPIPrefix}
	store := func(r *run) func() {
		backup := r.edge.Snapshot()
		return func() {
			r.edge.Stop()
			r.edge.ReplaceDisk(backup)
			r.startEdge()
		}
	}
	storeByCommand := func(r *run) func() { // unlike a disk image, this tells the store of its restore
		backup := must(r.edge.Backup())
		return func() {
			r.edge.Stop()
			r.edge.Restore(backup)
			r.startEdge()
			time.Sleep(time.Second) // a mark from the instant of the restore proves nothing
		}
	}
	save := func(n *node, name string) (restore func()) {
		backup := must(transfertest.Take(n.client(), name, nil))
		return func() {
			n.ask("$JS.API.STREAM.DELETE."+name, nil)
			must(backup.Restore(n.client()))
		}
	}
	stream := func(r *run) func() { return save(&r.edge, "MIX") }
	mix := api.StreamConfig{Name: "MIX", Subjects: []string{"own"}, Sources: []*api.StreamSource{{Name: "P", External: hub}, {Name: "Q", External: hub}, {Name: "ORIGIN"}}}
	prepare := func(r *run, cfg api.StreamConfig) {
		r.hub.create(api.StreamConfig{Name: "P", Subjects: []string{"p"}})
		r.hub.create(api.StreamConfig{Name: "Q", Subjects: []string{"q"}})
		r.edge.create(cfg)
		r.hub.put("p", 1)
	}
	all := transfer.Export{Stream: "MIX", To: "ALL"}
	for name, backUp := range map[string]func(*run) func(){"store": store, "stream": stream} {
		t.Run(name+"/several inputs", func(t *testing.T) {
			withExport(t, all, func(t *testing.T, r *run) {
				prepare(r, mix)
				r.edge.put("n", 2)
				r.expectAll(t, "[1 2]", 0)
				restore := backUp(r)
				r.hub.put("p", 3, 4, 5, 6, 7, 8, 9, 10, 11, 12)
				r.hub.put("q", 13)
				r.edge.put("own", 14)
				r.edge.put("n", 15)
				r.expectAll(t, "[1 2 3 4 5 6 7 8 9 10 11 12 13 14 15]", 0)
				r.killHub()
				r.cut(true)
				restore()
				r.edge.put("own", 14) // these two are new, although they look the same
				r.edge.put("n", 15)
				r.hub.put("q", 16)
				r.cut(false)
				want := "[1 2 3 4 5 6 7 8 9 10 11 12 13 14 14 15 15 16]"
				r.expectAll(t, want, 0)
				r.killEdge()
				r.expectAll(t, want, 0)
			})
		})
		t.Run(name+"/mirror", func(t *testing.T) {
			withExport(t, all, func(t *testing.T, r *run) {
				prepare(r, api.StreamConfig{Name: "MIX", Mirror: &api.StreamSource{Name: "P", External: hub}})
				r.expectAll(t, "[1]", 0)
				restore := backUp(r)
				r.hub.put("p", 2, 3)
				r.expectAll(t, "[1 2 3]", 0)
				restore()
				r.hub.put("p", 4)
				r.expectAll(t, "[1 2 3 4]", 0)
			})
		})
		t.Run(name+"/the origin has other messages", func(t *testing.T) {
			withExport(t, all, func(t *testing.T, r *run) {
				prepare(r, mix)
				r.expectAll(t, "[1]", 0)
				restore := backUp(r)
				nc := r.hub.client()
				r.hub.put("p", 2)
				origin := must(transfertest.Take(nc, "P", nil))
				r.hub.put("p", 3, 4)
				r.expectAll(t, "[1 2 3 4]", 0)
				r.cut(true)
				r.hub.ask("$JS.API.STREAM.DELETE.P", nil)
				must(origin.Restore(nc))
				r.hub.put("p", 5, 4)
				restore()
				r.cut(false)
				r.expectAll(t, "[1 2 3 4 4 5]", 0)
			})
		})
	}
	for name, after := range map[string][]int{"nothing": nil, "a message": {4}} {
		t.Run("a mirror after restarts and "+name, func(t *testing.T) {
			withExport(t, all, func(t *testing.T, r *run) {
				prepare(r, api.StreamConfig{Name: "MIX", Mirror: mix.Sources[0]})
				r.expectAll(t, "[1]", 0)
				restore := stream(r)
				r.hub.put("p", 2, 3)
				for range 2 {
					r.expectAll(t, "[1 2 3]", 0)
					r.killEdge()
				}
				r.hub.put("p", after...)
				want := append([]int{1, 2, 3}, after...)
				r.expectAll(t, fmt.Sprint(want), 0)
				restore()
				r.hub.put("p", 5)
				r.expectAll(t, fmt.Sprint(append(want, 5)), 0)
			})
		})
	}
	for name, cfg := range map[string]api.StreamConfig{"sources": mix, "mirror": {Name: "MIX", Mirror: mix.Sources[0]}} {
		t.Run("one backup twice/"+name, func(t *testing.T) {
			withExport(t, all, func(t *testing.T, r *run) {
				prepare(r, cfg)
				r.expectAll(t, "[1]", 0)
				restore := stream(r)
				r.hub.put("p", 2)
				r.expectAll(t, "[1 2]", 0)
				restore()
				r.hub.put("p", 3, 4)
				r.expectAll(t, "[1 2 3 4]", 0)
				restore()
				r.hub.put("p", 5)
				r.expectAll(t, "[1 2 3 4 5]", 0)
			})
		})
	}
	t.Run("the origin has gone back between two restores", func(t *testing.T) {
		withExport(t, all, func(t *testing.T, r *run) {
			prepare(r, mix)
			r.expectAll(t, "[1]", 0)
			restore, restoreOrigin := stream(r), save(&r.hub, "P")
			r.hub.put("p", 2, 3, 4)
			r.expectAll(t, "[1 2 3 4]", 0)
			restoreOrigin()
			restore()
			r.hub.put("p", 5, 6)
			r.expectAll(t, "[1 2 3 4 5 6]", 0)
			restore()
			r.expectAll(t, "[1 2 3 4 5 6]", 0)
		})
	})
	for name, own := range map[string][]int{"alone": nil, "another input comes first": {7}} {
		t.Run("the origin has gone back behind the backup/"+name, func(t *testing.T) {
			withExport(t, all, func(t *testing.T, r *run) {
				prepare(r, mix)
				restoreOrigin := save(&r.hub, "P")
				r.hub.put("p", 2, 3, 4)
				r.expectAll(t, "[1 2 3 4]", 0)
				restore := stream(r)
				restoreOrigin()
				r.hub.put("p", 5, 6)
				r.expectAll(t, "[1 2 3 4 5 6]", 0)
				r.cut(true)
				restore()
				r.edge.put("own", own...)
				r.Net.SetDelay(50 * time.Millisecond) // the export resumes before the source has asked its origin
				r.cut(false)
				r.expectAll(t, fmt.Sprint(append([]int{1, 2, 3, 4, 5, 6}, own...)), 0)
			})
		})
	}
	t.Run("the hub has a message that only the backup has too", func(t *testing.T) {
		withExport(t, all, func(t *testing.T, r *run) {
			r.edge.create(api.StreamConfig{Name: "MIX", Sources: mix.Sources[2:]})
			restoreStore := storeByCommand(r)
			r.edge.put("n", 1)
			r.expectAll(t, "[1]", 0)
			restore := stream(r)
			restoreStore()
			r.edge.put("n", 2, 3, 4)
			r.expectAll(t, "[1 2 3 4]", 0)
			restore()
			r.expectAll(t, "[1 1 2 3 4]", 1)
		})
	})
	for name, backUp := range map[string]func(*run) func(){"command": storeByCommand, "disk image": store} {
		for amount, later := range map[string][]int{"few": {3, 4, 5}, "many": {3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20}} {
			t.Run("only the backup has a message that its origin has lost/"+name+"/"+amount, func(t *testing.T) {
				withExport(t, all, func(t *testing.T, r *run) {
					prepare(r, mix)
					r.expectAll(t, "[1]", 0)
					restoreStore := backUp(r)
					r.cut(true)
					r.edge.put("n", 2)
					time.Sleep(time.Minute)
					restore := stream(r)
					restoreStore()
					r.cut(false)
					r.edge.put("n", later...)
					r.expectAll(t, fmt.Sprint(append([]int{1}, later...)), 0)
					restore()
					r.expectAll(t, fmt.Sprint(append([]int{1, 2}, later...)), 0)
				})
			})
		}
		t.Run("a plain stream's backup is newer than the store's/"+name, func(t *testing.T) {
			withExport(t, all, func(t *testing.T, r *run) {
				r.edge.create(api.StreamConfig{Name: "MIX", Subjects: []string{"own"}})
				r.edge.put("own", 1)
				r.expectAll(t, "[1]", 0)
				restoreStore := backUp(r)
				r.cut(true)
				r.edge.put("own", 2)
				before := stream(r)
				restoreStore()
				r.cut(false)
				r.edge.put("own", 3, 4)
				r.expectAll(t, "[1 3 4]", 0)
				after := stream(r)
				after()
				r.expectAll(t, "[1 3 4]", 0)
				for range 2 {
					before()
					r.expectAll(t, "[1 2 3 4]", 0)
				}
			})
		})
	}
	for name, linked := range map[string]bool{"before": true, "after": false} {
		t.Run("a disk image is older than the export's first connection, which comes "+name+" new messages", func(t *testing.T) {
			withExport(t, all, func(t *testing.T, r *run) {
				r.cut(true)
				r.edge.create(api.StreamConfig{Name: "MIX", Subjects: []string{"own"}})
				r.edge.put("own", 1)
				time.Sleep(time.Minute)
				restoreStore := store(r)
				r.edge.put("own", 2)
				restore := stream(r)
				restoreStore()
				if linked {
					r.cut(false)
					r.expectAll(t, "[1]", 0)
				}
				r.edge.put("own", 3, 4)
				r.cut(false)
				r.expectAll(t, "[1 3 4]", 0)
				restore()
				r.expectAll(t, "[1 2 3 4]", 0)
			})
		})
	}
	t.Run("an origin at the edge was restored with the store", func(t *testing.T) {
		withExport(t, all, func(t *testing.T, r *run) {
			prepare(r, mix)
			r.expectAll(t, "[1]", 0)
			restore, restoreStore := stream(r), storeByCommand(r)
			r.edge.put("n", 2, 3)
			r.expectAll(t, "[1 2 3]", 0)
			r.cut(true)
			restoreStore()
			restore()
			r.edge.put("n", 2, 3) // these are new, although they look the same
			r.cut(false)
			r.expectAll(t, "[1 2 2 3 3]", 2)
		})
	})
	t.Run("an origin at the edge was restored", func(t *testing.T) {
		withExport(t, all, func(t *testing.T, r *run) {
			prepare(r, mix)
			r.expectAll(t, "[1]", 0)
			restore, restoreOrigin := stream(r), save(&r.edge, "ORIGIN")
			restoreOrigin()
			r.expectAll(t, "[1]", 0)
			r.edge.put("n", 2, 3)
			r.expectAll(t, "[1 2 3]", 0)
			restore()
			r.expectAll(t, "[1 2 3]", 0)
			r.cut(true)
			restoreOrigin()
			restore()
			r.edge.put("n", 2, 3) // these are new, although they look the same
			r.cut(false)
			r.expectAll(t, "[1 2 2 3 3]", 2)
		})
	})
	t.Run("a repeat without proof is reported", func(t *testing.T) {
		withExport(t, all, func(t *testing.T, r *run) {
			inner := mix
			inner.Name = "INNER"
			prepare(r, inner)
			r.edge.create(api.StreamConfig{Name: "MIX", Sources: []*api.StreamSource{{Name: "INNER"}}})
			r.expectAll(t, "[1]", 0)
			restore := store(r)
			r.hub.put("p", 2, 3)
			r.expectAll(t, "[1 2 3]", 0)
			restore()
			r.expectAll(t, "[1 2 2 3 3]", 2)
			duplicates := func(c health.Condition) bool { return strings.Contains(c.Text, "duplicates in ALL") }
			if e := r.atHub(); !e.Act || len(e.Conditions.Failing().Filter(duplicates)) != 1 {
				t.Errorf("the verdict is %+v", e.Verdict)
			}
		})
	})
}

// loseFile removes the file of the hub's stream that has message 1, while the hub is stopped.
func (r *run) loseFile() {
	r.hub.Stop()
	r.hub.EditStore(func(dir string) {
		for _, path := range must(filepath.Glob(filepath.Join(dir, "streams", "*", "msgs.db"))) {
			if bytes.Contains(must(os.ReadFile(path)), payload(1, false)) {
				check(os.Remove(path))
			}
		}
	})
	r.hub.Start()
}

// A lost file takes the export's position with it. The cause is damage all the same.
func TestLostFileIsDamage(t *testing.T) {
	withExport(t, transfer.Export{Subjects: []string{"a"}, To: "A", Keep: plan.NoKeep}, func(t *testing.T, r *run) {
		r.edge.put("a", 1, 2, 3)
		r.settle()
		r.edge.Stop()
		r.loseFile()
		r.startEdge()
		r.edge.put("a", 4)
		for range 2 {
			r.settle()
			time.Sleep(time.Minute)
			st, _ := r.hub.stream("A")
			has := st.State().Msgs
			for _, e := range []fleet.Edge{r.page(), *r.atHub()} {
				if l := sum(e.Exports); has == 4 || l.Stored != has || l.Lost[fleet.HubDamaged].Msgs != 4-has || l.Lost.Total().Msgs != 4-has {
					t.Errorf("the hub has %d messages: %s", has, describe(&l))
				}
			}
			r.killHub()
			r.killEdge()
		}
	})
}

// Damage fails the check for the stream if no export fills it any more.
func TestDamageAfterTheExport(t *testing.T) {
	withExport(t, transfer.Export{Subjects: []string{"a"}, To: "A"}, func(t *testing.T, r *run) {
		r.edge.put("a", 1, 2)
		r.settle()
		r.exports = nil
		r.reload()
		r.settle()
		r.loseFile()
		r.settle()
		report := must(r.hub.Edges())
		if streams := report.Hub.Streams; len(streams) != 1 || !strings.Contains(streams[0].Advice, "2 messages of A") {
			t.Errorf("the streams are %+v", streams)
		}
	})
}
