package logs

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet"
	"petiole/storage/vfs"
	"petiole/sync/auth"
	"petiole/sync/logs"
)

func fullBatch(at time.Time, seq uint64, level string) Batch {
	return Batch{Received: at, Bytes: logs.MaxBatch, Lines: []fleet.LogLine{{Seq: seq, Time: at, Level: level}}}
}

// The hub does not rely on an edge to keep the limits.
func TestLimits(t *testing.T) {
	now := time.Unix(1e9, 0)
	a, accepted := archive{fullBatch(now, 1, fleet.LevelCrash)}, 0
	for range 20 {
		now = now.Add(24 * time.Hour)
		for range 10 {
			if next, err := a.add(fullBatch(now, 2, "WARN")); err == nil {
				a, accepted = next, accepted+1
			}
		}
	}
	if accepted != 20*4 || len(a) != 1+32 || a[0].Lines[0].Level != fleet.LevelCrash {
		t.Errorf("%d batches accepted, %d kept, the first is %v", accepted, len(a), a[0])
	}
	spare := fullBatch(now, 1, "WARN")
	spare.Device = "spare"
	for _, b := range []Batch{spare, fullBatch(now, 1, "ERROR"), fullBatch(now, 1, fleet.LevelCrash)} {
		if _, err := a.add(b); err != nil {
			t.Errorf("%v: %v", b, err)
		}
	}
}

func TestMerge(t *testing.T) {
	var batches []Batch
	for i, seq := range []uint64{10, 12, 11, 15, 1, 2} { // a late line, a gap, a replacement
		batches = append(batches, fullBatch(time.Unix(int64(i), 0), seq, "WARN"))
	}
	got := ""
	for _, l := range merge(append(batches, batches...)) {
		got += fmt.Sprintf("%d-%d ", l.Seq, l.Missing)
	}
	if got != "10-0 12-0 11-0 15-2 1-0 2-0 " {
		t.Error(got)
	}
}

func TestDamageAndExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, key := New(Options{Store: t.TempDir(), Disk: vfs.OSDisk, Log: slog.New(slog.DiscardHandler)}), Invited("../a")
		k.Start()
		defer k.Close()
		synctest.Wait()
		began := time.Now()
		check := func(began time.Time, lines int, missing bool) {
			t.Helper()
			if log := k.Kept(t.Context(), key, "", began); len(log.Lines) != lines || strings.Contains(fmt.Sprint(log.Notes), "missing") != missing {
				t.Errorf("%+v", log)
			}
		}
		check(began.Add(-time.Hour), 0, true) // the edge is older than the disk
		time.Sleep(time.Minute)
		k.keep(t.Context(), key, fullBatch(time.Now(), 1, "WARN"))
		check(began, 1, false)
		os.Truncate(k.store.path(key), 40)
		check(began, 0, true)
		k.store.expire(t.Context())
		k.keep(t.Context(), key, fullBatch(time.Now(), 2, "WARN"))
		time.Sleep(maxAge - time.Hour)
		check(began, 1, true)
		time.Sleep(25 * time.Hour)
		check(time.Time{}, 0, false)
		if files, _ := os.ReadDir(k.store.dir); len(files) != 1 || files[0].Name() != sinceFile {
			t.Errorf("left: %v", files)
		}
	})
}

func TestRecentNamesSilentNodes(t *testing.T) {
	k := New(Options{CallAll: func(context.Context, Call) iter.Seq[Answer] {
		return slices.Values([]Answer{{Node: "node a"}, {Node: "node b", Error: "no such service"}})
	}})
	if _, err := k.Recent(t.Context(), Invited("a"), 1, 0); !strings.Contains(fmt.Sprint(err), "(node b)") {
		t.Error(err)
	}
}

func TestCrashesOfTheLastDay(t *testing.T) {
	now := time.Unix(1e9, 0)
	crash := func(age time.Duration, version string, repeats int) Batch {
		b := fullBatch(now.Add(-age), 1, fleet.LevelCrash)
		b.Lines[0].Text, b.Lines[0].Repeats = "the program has crashed version="+version+"\ngoroutine 1", repeats
		return b
	}
	a := archive{crash(25*time.Hour, "2", 0), crash(2*time.Hour, "1", 0), crash(time.Hour, "2", 2), crash(0, "2", 0), crash(0, "2", 0), fullBatch(now, 2, "WARN")}
	if c := a.crashes(); c.Version != "2" || c.Count != 4 || !c.Last.Equal(now) {
		t.Errorf("%+v", c)
	}
}

func TestCrashesFollowTheDevice(t *testing.T) {
	k := New(Options{Store: t.TempDir(), Disk: vfs.OSDisk, Log: slog.New(slog.DiscardHandler)})
	crash, warning := fullBatch(time.Now(), 1, fleet.LevelCrash), fullBatch(time.Now(), 7, "WARN")
	crash.Device, warning.Device = "moved", "spare"
	crash.Lines[0].Text = "the program has ended with an error version=2 error=x"
	for _, b := range []Batch{crash, warning} {
		if err := k.keep(t.Context(), Invited("store"), b); err != nil {
			t.Fatal(err)
		}
	}
	for device, want := range map[string]int{"moved": 1, "spare": 0} {
		e := fleet.Edge{Version: "2"}
		k.Describe(&auth.Identity{EdgeID: device}, &e)
		if got := e.RecentCrashes(time.Now()); got != want {
			t.Errorf("%s has %d crashes", device, got)
		}
	}
	if l := k.Kept(t.Context(), Invited("berlin"), "moved", time.Now()).Lines; len(l) != 1 || l[0].Level != fleet.LevelCrash {
		t.Errorf("under its new name: %+v", l)
	}
}
