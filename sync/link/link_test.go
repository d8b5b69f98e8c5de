package link

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"

	"petiole/internal/fleet/release"
	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/frame"
)

func TestReplay(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream.AddN(5000, 128)
		e := r.edge(t, r.url(), nil)
		r.targets.WaitCount(t, "PLANT", 5000)
		r.stream.AddN(1, 128) // the backlog has been sent, so this message is sent as soon as it is published
		r.targets.WaitCount(t, "PLANT", 5001)
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, 5001)
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 5001 })
		st := e.Status()
		x := st.Exports[0]
		if !st.Connected || st.HubName != "hub" || st.HubID != "HUB1" || st.URL != r.url() || st.RTT <= 0 {
			t.Errorf("status %+v", st)
		}
		if !x.Active || x.Last != 5001 || x.LagMsgs != 0 || x.LagAge != 0 || x.Sent != 5001 || x.Incarnation != 1 || x.MsgRate == 0 {
			t.Errorf("export status %+v", x)
		}
		hs := r.hub.Status()
		if len(hs.Edges) != 1 || hs.Edges[0].EdgeID != st.EdgeID || hs.Edges[0].User != "edge" || len(hs.Edges[0].Exports) != 1 {
			t.Fatalf("hub status %+v", hs)
		}
		if hx := hs.Edges[0].Exports[0]; hx.Through != 5001 || hx.To != "PLANT" || hx.Msgs != 5001 {
			t.Errorf("hub's export status %+v", hx)
		}
		want := r.stream.Msgs[17]
		got := r.targets.Streams["PLANT"].Msgs[16]
		if got.Subject != want.Subject || !bytes.Equal(got.Data, want.Data) || got.Time != want.Time {
			t.Errorf("message 17 arrived as %+v", got)
		}
	})
}

func TestGapsAreReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream.AddN(100, 50)
		e := r.edge(t, r.url(), nil)
		r.targets.WaitCount(t, "PLANT", 100)
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 100 })
		e.Close()
		r.stream.AddN(100, 50) // these are published while the edge has no link
		var lost []uint64
		for q := uint64(1); q <= 120; q++ {
			lost = append(lost, q) // as if the stream's limits had removed it
		}
		r.stream.Remove(append(lost, 150, 151, 200)...)
		e = r.edge(t, r.url(), nil)
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 200 })
		r.targets.Lock()
		got := fmt.Sprint(r.targets.Streams["PLANT"].Gaps)
		r.targets.Unlock()
		if want := "[{101 120 removed} {150 151 deleted} {200 200 deleted}]"; got != want {
			t.Errorf("gaps %v, want %v", got, want)
		}
		if x := e.Status().Exports[0]; x.Gaps != 3 || x.GapMsgs != 23 {
			t.Errorf("edge counts %d gaps of %d", x.Gaps, x.GapMsgs)
		}
		if n := r.targets.Count("PLANT"); n != 177 {
			t.Errorf("hub holds %d, want 177", n)
		}
	})
}

// A damaged message becomes a gap that both ends report. The export continues.
func TestDamagedIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream.AddN(100, 50)
		r.stream.Damaged = map[uint64]bool{40: true, 41: true, 100: true}
		var log linktest.Log
		e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Log = log.Logger() })
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 100 })
		if x := e.Status().Exports[0]; x.DamagedMsgs != 3 || x.GapMsgs != 3 || x.LastError != "" {
			t.Errorf("status %+v", x)
		}
		synctest.Wait()
		if log.Count("damaged on disk") == 0 || !strings.Contains(log.All(), "first_seq=40") {
			t.Errorf("log says %s", log.All())
		}
		r.targets.Lock()
		got := fmt.Sprint(r.targets.Streams["PLANT"].Gaps)
		r.targets.Unlock()
		if want := "[{40 40 damaged} {41 41 damaged} {100 100 damaged}]"; got != want {
			t.Errorf("gaps %v, want %v", got, want)
		}
		// Later messages are sent, also on a new connection.
		e.Close()
		r.stream.AddN(10, 50)
		e = r.edge(t, r.url(), nil)
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 110 })
		if x := e.Status().Exports[0]; x.Incarnation != 1 {
			t.Errorf("status %+v", x)
		}
	})
}

// While the export's state cannot be saved, no messages are sent, however often the edge retries.
func TestUnsavedStateSendsNothing(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream.AddN(10, 10)
		r.states.PutError = errors.New("disk full")
		e := r.edge(t, r.url(), nil)
		failed := func(n int) func() bool {
			return func() bool {
				r.states.Lock()
				defer r.states.Unlock()
				return r.states.FailedPuts >= n
			}
		}
		testwait.Until(t, "several failures to store the state", failed(3))
		synctest.Wait()
		if n := r.targets.Count("PLANT"); n != 0 {
			t.Fatalf("%d messages were sent under a state that is not stored", n)
		}
		if text := e.Status().Exports[0].LastError; !strings.Contains(text, "disk full") {
			t.Errorf("last error %q", text)
		}
		r.states.Lock()
		r.states.PutError = nil
		r.states.Unlock()
		r.targets.WaitCount(t, "PLANT", 10)
		// Likewise, nothing is sent under a new incarnation that could not be stored.
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 10 })
		e.Close()
		r.stream.Truncate(5)
		r.stream.AddN(3, 20)
		r.states.Lock()
		r.states.PutError, r.states.FailedPuts = errors.New("disk full"), 0
		r.states.Unlock()
		e = r.edge(t, r.url(), nil)
		testwait.Until(t, "several failures to store the state", failed(3))
		if n := r.targets.Count("PLANT"); n != 10 {
			t.Fatalf("hub has %d messages, want 10", n)
		}
		r.states.Lock()
		r.states.PutError = nil
		r.states.Unlock()
		testwait.Until(t, "acknowledged", func() bool { x := e.Status().Exports[0]; return x.Through == 8 && x.Incarnation == 2 })
	})
}

func TestFailedSaveOfARunningExportEnds(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e := r.edge(t, r.url(), nil)
		for _, err := range []error{nil, errors.New("disk full"), nil} {
			r.states.Lock()
			r.states.PutError = err
			r.states.Unlock()
			r.stream.AddN(1, 20)
			time.Sleep(time.Minute)
			if x := e.Status().Exports[0]; !x.Active || x.Failing != (err != nil) {
				t.Fatalf("with the error %v: %+v", err, x)
			}
		}
	})
}

// An export starts tracking its stream as soon as the stream exists, even without a hub. The status
// shows the backlog, and messages lost meanwhile are later reported to the hub as a gap.
func TestExportBeginsWithoutHub(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		addr := r.hub.Addr().String()
		r.hub.Close()
		r.sources.Set("READINGS", nil)
		e := r.edge(t, "quic://"+addr, nil)
		r.stream.AddN(10, 50)
		r.sources.Set("READINGS", r.stream)
		testwait.Until(t, "a lag without a hub", func() bool {
			x := e.Status().Exports[0]
			return x.Last == 10 && x.LagMsgs == 10 && x.LagBytes > 0 && x.LagAge > 0 && x.Incarnation == 1
		})
		r.stream.Remove(1, 2, 3)
		r.startHub(t, addr, nil)
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 10 })
		if x := e.Status().Exports[0]; x.LagMsgs != 0 || x.GapMsgs != 3 {
			t.Errorf("status %+v", x)
		}
	})
}

// Messages lost with a deleted stream are reported once, also during an outage.
func TestDeletedDuringOutage(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		url := r.url()
		r.hub.Close()
		var log linktest.Log
		e := r.edge(t, url, func(o *EdgeOptions) { o.Log = log.Logger() })
		r.stream.AddN(10, 50)
		testwait.Until(t, "the stream is known", func() bool { return e.Status().Exports[0].Last == 10 })
		r.sources.Set("READINGS", linktest.NewStream(9))
		const text = "lost to the hub: purged or deleted at the edge"
		testwait.Until(t, "the loss is told", func() bool { return log.Count(text) > 0 })
		r.sources.Set("READINGS", nil)
		testwait.Until(t, "the stream is gone", func() bool { return e.Status().Exports[0].Last == 0 })
		if n := log.Count(text); n != 1 || log.Count("messages=10") != 1 {
			t.Errorf("told %d times:\n%s", n, log.All())
		}
	})
}

// A stream that is offline for repair is not reported as deleted.
func TestRepairedDuringOutage(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		url := r.url()
		r.hub.Close()
		var log linktest.Log
		e := r.edge(t, url, func(o *EdgeOptions) { o.Log = log.Logger() })
		r.stream.AddN(10, 50)
		testwait.Until(t, "the stream is known", func() bool { return e.Status().Exports[0].Last == 10 })
		r.sources.Repair("READINGS")
		r.sources.Set("READINGS", nil)
		testwait.Until(t, "the stream does not serve", func() bool { return e.Status().Exports[0].Last == 0 })
		r.sources.Set("READINGS", r.stream)
		r.sources.Repair("")
		testwait.Until(t, "the stream serves again", func() bool { return e.Status().Exports[0].Last == 10 })
		if text := log.All(); strings.Contains(text, "deleted") {
			t.Error(text)
		}
	})
}

// If a repair replaces a stream before the exporter notices, the exporter switches to the new
// instance.
func TestRepairedMeanwhile(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e := r.edge(t, r.url(), nil)
		r.stream.AddN(10, 50)
		testwait.Until(t, "in step", func() bool { return e.Status().Exports[0].Through == 10 })
		again := r.stream.Clone()
		r.sources.Set("READINGS", again)
		again.AddN(10, 50)
		r.targets.WaitCount(t, "PLANT", 20)
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, 20)
	})
}

func TestLargeMessages(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		var sums [][32]byte
		for i := range 2 {
			d := bytes.Repeat([]byte{byte(i), 1, 2, 3, 5, 7, 11}, 8<<20/7)
			for j := 0; j < len(d); j += 97 {
				d[j] = byte(j * (i + 3)) // not too easy to compress
			}
			sums = append(sums, sha256.Sum256(d))
			r.stream.Add([]byte("small"), d)
		}
		r.edge(t, r.url(), nil)
		r.targets.WaitCount(t, "PLANT", 4)
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, 4)
		for i, s := range sums {
			if sha256.Sum256(r.targets.Streams["PLANT"].Msgs[2*i+1].Data) != s {
				t.Errorf("large message %d has changed", i)
			}
		}
	})
}

func TestTooLargeForHubIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.hub.Close()
		r.startHub(t, anyPort, func(c *HubConfig) { c.MaxMessage = 1000 })
		r.stream.Add(make([]byte, 1000), make([]byte, 1001), []byte("after")) // the limit counts only the payload, so the first message fits despite its subject, and the second does not
		e := r.edge(t, r.url(), nil)
		r.targets.WaitCount(t, "PLANT", 1)
		testwait.Until(t, "the cause in the status", func() bool {
			return strings.Contains(e.Status().Exports[0].LastError, "have the hub take larger ones")
		})
		r.stream.Remove(2)
		r.targets.WaitCount(t, "PLANT", 2)
	})
}

func TestHubRestart(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		addr := r.hub.Addr().String()
		r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Timing = brisk() })
		total := 0
		for round := range 5 {
			r.stream.AddN(300, 100)
			total += 300
			r.targets.WaitCount(t, "PLANT", total)
			if round%2 == 0 {
				r.hub.Close()
			} else { // as if the hub had been killed: the edge is not told that the connection has ended
				r.hub.listener.Close()
				r.hub.Close()
			}
			r.stream.AddN(50, 100)
			total += 50
			time.Sleep(time.Duration(round) * 150 * time.Millisecond)
			r.startHub(t, addr, nil)
			start := time.Now()
			r.targets.WaitCount(t, "PLANT", total)
			t.Logf("back %v after the hub listened again", time.Since(start))
		}
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, uint64(total))
	})
}

// The network drops all packets while the edge is sending its backlog. The edge notices in time,
// and resumes soon after packets flow again.
func TestBlackHole(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.net.SetDelay(5 * time.Millisecond)
		const total = 20_000
		r.targets.Lock()
		r.targets.After = func(n int) {
			if n >= total/4 {
				r.targets.After = nil
				r.net.SetBlackhole(true)
			}
		}
		r.targets.Unlock()
		r.stream.AddN(total, 100)
		timing := brisk()
		e := r.edge(t, r.url(), func(o *EdgeOptions) {
			o.Config.Timing = timing
			o.Config.Window = 10_000 // compressed bytes; a small part of the backlog
		})
		r.targets.WaitCount(t, "PLANT", total/4)
		start := time.Now()
		testwait.Until(t, "outage seen", func() bool { return !e.Status().Connected })
		if seen := time.Since(start); seen > timing.Idle+2*timing.Ping {
			t.Errorf("outage seen after %v", seen)
		}
		before := r.targets.Count("PLANT")
		time.Sleep(time.Second)
		if n := r.targets.Count("PLANT"); n != before || n == total {
			t.Fatalf("%d messages before the outage was seen, %d a second later", before, n)
		}
		r.net.SetBlackhole(false)
		start = time.Now()
		r.targets.WaitCount(t, "PLANT", before+1)
		if back := time.Since(start); back > 2*timing.Reconnect {
			t.Errorf("resumed after %v", back)
		}
		r.targets.WaitCount(t, "PLANT", total)
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, total)
	})
}

func TestSeveralURLs(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream.AddN(10, 10)
		// Nothing listens at the first two URLs; the hub answers at the third.
		e := r.edge(t, "quic://127.0.0.1:9", func(o *EdgeOptions) {
			o.Config.URLs = []string{"quic://127.0.0.1:9", "quic://127.0.0.1:10", r.url()}
		})
		r.targets.WaitCount(t, "PLANT", 10)
		testwait.Until(t, "connected", func() bool { return e.Status().URL == r.url() })
	})
}

func TestLostTail(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e := r.edge(t, r.url(), nil)
		for i := range 10 { // batches of ten
			r.stream.AddN(10, 20)
			testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == uint64(10*i+10) })
		}
		e.Close()
		r.stream.Truncate(95) // the edge loses messages 96 to 100, which the hub already has
		e = r.edge(t, r.url(), nil)
		testwait.Until(t, "connected", func() bool { return e.Status().Exports[0].Active })
		r.stream.AddN(20, 20) // new messages reuse the sequences from 96 on, up to 115
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 115 })
		x := e.Status().Exports[0]
		if x.Incarnation != 2 || x.Base != 96 || x.Regressions != 1 {
			t.Errorf("after the lost tail: %+v", x)
		}
		seqs := r.targets.Seqs("PLANT")
		linktest.InOrder(t, seqs[:100], 1, 100)
		linktest.InOrder(t, seqs[100:], 96, 115)
	})
}

func TestRestoredBackup(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e := r.edge(t, r.url(), nil)
		r.stream.AddN(50, 20)
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 50 })
		e.Close()
		backup := r.states.Copy()
		e = r.edge(t, r.url(), nil)
		r.stream.AddN(50, 20)
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 100 })
		e.Close()
		// The backup holds 1 to 50. New messages are published before the link is back.
		r.states.Values = backup
		r.stream.Truncate(50)
		for i := range 60 {
			r.stream.Add([]byte(fmt.Sprint("after the restore ", i)))
		}
		e = r.edge(t, r.url(), nil)
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 110 })
		x := e.Status().Exports[0]
		if x.Incarnation != 2 || x.Base != 51 {
			t.Errorf("after the restore: %+v", x)
		}
		seqs := r.targets.Seqs("PLANT")
		linktest.InOrder(t, seqs[:100], 1, 100)
		linktest.InOrder(t, seqs[100:], 51, 110)
	})
}

// If an export's stored state is damaged, the hub's position and the stream are enough to resume.
func TestDamagedState(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		last := uint64(0)
		for i, damage := range []func(key string){
			func(key string) { r.states.Values[key] = r.states.Values[key][:5] },
			func(key string) { r.states.Values[key][3] ^= 4 }, // damages the UID
			func(string) { r.states.GetError = fmt.Errorf("%w: a checksum", storage.ErrCorrupt) },
		} {
			e := r.edge(t, r.url(), nil)
			r.stream.AddN(50, 20)
			last += 50
			testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == last })
			e.Close()
			damage(export.Key(r.stream.UID(), "PLANT"))
			e = r.edge(t, r.url(), nil)
			r.stream.AddN(50, 20)
			last += 50
			testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == last })
			if x := e.Status().Exports[0]; x.Incarnation != 1 || x.Regressions != 0 {
				t.Errorf("damage %d: %+v", i, x)
			}
			e.Close()
			r.states.GetError = nil
			if b, err := r.states.Get(export.Key(r.stream.UID(), "PLANT")); err != nil {
				t.Error(err)
			} else if _, err := export.DecodeState(b); err != nil {
				t.Errorf("damage %d: the state is not restored: %v", i, err)
			}
		}
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, last)
	})
}

// Acknowledged positions are saved when the export becomes idle, so a backup made soon afterwards
// has them.
func TestSavedWhenQuiet(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e := r.edge(t, r.url(), nil)
		saved := func() uint64 {
			b, _ := r.states.Get(export.Key(r.stream.UID(), "PLANT"))
			st, err := export.DecodeState(b)
			if err != nil || len(st.History) == 0 {
				return 0
			}
			return st.History[len(st.History)-1].Through
		}
		last := uint64(0)
		for range 3 { // more than one acknowledgement
			r.stream.AddN(5, 20)
			last += 5
			testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == last })
		}
		begin := time.Now()
		testwait.Until(t, "saved", func() bool { return saved() == last })
		if took := time.Since(begin); took > 100*time.Millisecond {
			t.Errorf("saved after %v", took)
		}
	})
}

func TestRecreatedStream(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		e := r.edge(t, r.url(), nil)
		r.stream.AddN(50, 20)
		r.targets.WaitCount(t, "PLANT", 50)
		r.sources.Set("READINGS", nil)
		testwait.Until(t, "export idle", func() bool { return !e.Status().Exports[0].Active })
		again := linktest.NewStream(2)
		again.AddN(30, 20)
		r.sources.Set("READINGS", again)
		r.targets.WaitCount(t, "PLANT", 80)
		seqs := r.targets.Seqs("PLANT")
		linktest.InOrder(t, seqs[:50], 1, 50)
		linktest.InOrder(t, seqs[50:], 1, 30)
		if n := len(r.targets.Streams["PLANT"].Positions); n != 2 {
			t.Errorf("hub keeps %d positions, want one per life of the stream", n)
		}
	})
}

func TestHubForgetsAndStartsOver(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		addr := r.hub.Addr().String()
		e := r.edge(t, r.url(), nil)
		r.stream.AddN(50, 20)
		testwait.Until(t, "acknowledged", func() bool { return e.Status().Exports[0].Through == 50 })
		r.hub.Close()
		r.targets = linktest.NewTargets()
		r.startHub(t, addr, nil)
		r.stream.AddN(50, 20)
		r.targets.WaitCount(t, "PLANT", 100)
		linktest.InOrder(t, r.targets.Seqs("PLANT"), 1, 100)
	})
}

func TestRefusals(t *testing.T) {
	for _, c := range []struct {
		name string
		mod  func(*EdgeOptions)
		want string // text expected in the last error of the link or of the export
	}{
		{"wrong password", func(o *EdgeOptions) { o.Config.Auth.Password = "wrong" }, "check user and password"},
		{"unknown user", func(o *EdgeOptions) { o.Config.Auth.User = "nobody" }, "check user and password"},
		{"no credentials", func(o *EdgeOptions) { o.Config.Auth = auth.Login{} }, "add the edge's device key"},
		{"old edge", func(o *EdgeOptions) { o.Software = "0.8.0" }, "and the hub needs " + release.Oldest},
		{"foreign stream", func(o *EdgeOptions) { o.Config.Exports[0].To = "SECRET" }, "may not write stream SECRET"},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.stream.AddN(1, 1)
				var log linktest.Log
				start := time.Now()
				e := r.edge(t, r.url(), func(o *EdgeOptions) { c.mod(o); o.Log = log.Logger() })
				last := func() string {
					st := e.Status()
					return st.LastError + st.Exports[0].LastError
				}
				testwait.Until(t, "the cause in the status", func() bool { return strings.Contains(last(), c.want) })
				// Both ends distinguish a refused edge from an offline one.
				if st := e.Status(); st.Refused == st.Connected || st.Refused != (r.hub.Refused(st.EdgeID) != "") {
					t.Errorf("connected %v, refused %v, at the hub for %q", st.Connected, st.Refused, r.hub.Refused(st.EdgeID))
				}
				// The refused edge keeps trying, slowly and without filling the log.
				testwait.Until(t, "three refusals", func() bool { return r.hub.Status().Refused >= 3 })
				if d := time.Since(start); d < 3*quick.RetryMin {
					t.Errorf("refused three times within %v", d)
				}
				if n := log.Count(c.want); n != 1 {
					t.Errorf("cause logged %d times: %v", n, log.All())
				}
				if n := r.targets.Count("PLANT") + r.targets.Count("SECRET"); n != 0 {
					t.Errorf("%d messages arrived", n)
				}
			})
		})
	}
}

func TestMessagesWaitForTheUpgradeOfAnOldHub(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.prepareHub(t, func(o *HubOptions) { o.Software = "0.8.0" })
		r.stream.AddN(3, 1)
		e := r.edge(t, r.url(), nil)
		testwait.Until(t, "the refusal", func() bool {
			st := e.Status()
			return st.Refused && strings.Contains(st.LastError, `the hub runs "0.8.0", and this edge needs `+release.Oldest)
		})
		if n := r.targets.Count("PLANT"); n != 0 {
			t.Errorf("the old hub has %d messages", n)
		}
		addr := r.hub.Addr().String()
		r.prepareHub(t, func(o *HubOptions) { o.Software, o.Config.Listen = release.Oldest, addr })
		r.targets.WaitCount(t, "PLANT", 3)
	})
}

func TestCredentials(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		kp := linktest.Device(t)
		pub, _ := kp.PublicKey()
		seed, _ := kp.Seed()
		dev, _ := r.device.PublicKey()
		file := filepath.Join(t.TempDir(), "user.nk")
		if err := os.WriteFile(file, seed, 0o600); err != nil {
			t.Fatal(err)
		}
		hash, err := bcrypt.GenerateFromPassword([]byte("s3cret"), bcrypt.MinCost)
		if err != nil {
			t.Fatal(err)
		}
		r.hub.Close()
		r.startHub(t, anyPort, func(c *HubConfig) {
			c.Users = []auth.User{{Name: "hashed", Password: string(hash), Streams: []string{"*"}}}
			c.NKeys = []auth.NKey{{Public: pub, Streams: []string{"PLANT"}}, {Public: dev, Streams: []string{"PLANT"}}}
		})
		r.stream.AddN(1, 1)
		for name, a := range map[string]auth.Login{
			"bcrypt": {User: "hashed", Password: "s3cret"},
			"nkey":   {NKeyFile: file},
			"device": {},
		} {
			e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.Auth = a })
			testwait.Until(t, "connected by "+name, func() bool { x := e.Status().Exports[0]; return x.Active && x.Through == 1 })
			e.Close()
		}
	})
}

func TestWrongCertificate(t *testing.T) {
	other := otherCertificate(t)
	wrong := "sha256:" + strings.Repeat("ab", 32)
	for _, c := range []struct {
		name string
		tls  auth.ClientTLS
		want []string
	}{
		{"pinned", auth.ClientTLS{Pinned: wrong}, []string{wrong, "put its fingerprint"}},
		{"ca", auth.ClientTLS{CAFile: filepath.Join(other, auth.HubCertFile)}, []string{"expected one issued by sha256:", "ca_file"}},
		{"system", auth.ClientTLS{}, []string{"system's roots", "pinned"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				var log linktest.Log
				e := r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.TLS = c.tls; o.Log = log.Logger() })
				testwait.Until(t, "failed", func() bool { return strings.Contains(e.Status().LastError, "certificate") })
				for _, w := range append(c.want, r.hub.Fingerprint()) {
					if got := e.Status().LastError; !strings.Contains(got, w) {
						t.Errorf("error %q does not tell %q", got, w)
					}
				}
				start, n := time.Now(), e.Status().Attempts
				time.Sleep(4 * quick.RetryMin)
				if n = e.Status().Attempts - n; n > 2+uint64(time.Since(start)/quick.RetryMin) {
					t.Errorf("%d attempts in %v", n, time.Since(start))
				}
				if n := log.Count("not trusted"); n != 1 {
					t.Errorf("logged %d times", n)
				}
			})
		})
	}
	t.Run("right ca", func(t *testing.T) {
		simulate(t, func(t *testing.T, r *rig) {
			r.stream.AddN(1, 1)
			r.edge(t, r.url(), func(o *EdgeOptions) {
				o.Config.TLS = auth.ClientTLS{CAFile: filepath.Join(r.hubDir, auth.HubCertFile)}
			})
			r.targets.WaitCount(t, "PLANT", 1)
		})
	})
}

func TestNewestConnectionWins(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream.AddN(10, 10)
		one := r.edge(t, r.url(), nil)
		r.targets.WaitCount(t, "PLANT", 10)
		// Start a clone of the edge: it has the same device key, but its own stream.
		clone := linktest.NewStream(9)
		clone.AddN(5, 10)
		r.edge(t, r.url(), func(o *EdgeOptions) {
			o.Sources = linktest.NewSources("READINGS", clone)
			o.States = linktest.NewStates()
		})
		r.targets.WaitCount(t, "PLANT", 15)
		testwait.Until(t, "the older is told", func() bool { return strings.Contains(one.Status().LastError, "same device key") })
		if n := len(r.hub.Status().Edges); n > 1 {
			t.Errorf("%d connections of one edge", n)
		}
		seqs := r.targets.Seqs("PLANT")
		linktest.InOrder(t, seqs[:10], 1, 10)
		linktest.InOrder(t, seqs[10:15], 1, 5)
	})
}

func TestStorageFullIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.targets.Lock()
		r.targets.Fail = &frame.Error{Code: frame.CodeStorage, Text: "stream PLANT is full: raise its limits"}
		r.targets.Unlock()
		r.stream.AddN(10, 10)
		e := r.edge(t, r.url(), nil)
		testwait.Until(t, "the cause in the status", func() bool {
			x := e.Status().Exports[0]
			return x.Failing && strings.Contains(x.LastError, "raise its limits")
		})
		r.targets.Lock()
		r.targets.Fail = nil
		r.targets.Unlock()
		r.targets.WaitCount(t, "PLANT", 10)
		if e.Status().Connects != 1 {
			t.Error("a full stream took the connection down")
		}
		if x := e.Status().Exports[0]; x.Failing || x.LastError == "" {
			t.Errorf("the export has resumed, and what failed is past: %+v", x)
		}
	})
}
