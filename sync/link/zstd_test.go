package link

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/jetstream/exportdata"
	"petiole/internal/testkit/linktest"
	"petiole/sync/frame"
	"petiole/sync/priority"
	"petiole/sync/session"
	"petiole/sync/transfer"
)

// More exports have a backlog than may keep a history. All save bytes, and the hub refuses none.
func TestFarExportsTakeFewerBytes(t *testing.T) {
	const exports, rows = 3 * priority.MaxHistories, 2000
	traffic := func(delay time.Duration) (n uint64) {
		simulate(t, func(t *testing.T, r *rig) {
			r.net.SetDelay(delay)
			for i := range uint64(rows) {
				article := rand.NewPCG(i%300, 0)
				r.stream.Add(fmt.Appendf(nil, "the price of %x %x is %d", article.Uint64(), article.Uint64(), i%7))
			}
			var s atomic.Pointer[session.Session]
			var log linktest.Log
			r.edge(t, r.url(), func(o *EdgeOptions) {
				o.Services, o.Log, o.Config.Exports = append(o.Services, s.Store), log.Logger(), nil
				for i := range exports {
					o.Config.Exports = append(o.Config.Exports, transfer.Export{Stream: "READINGS", To: fmt.Sprint("PLANT", i)})
				}
			})
			for i := range exports {
				r.targets.WaitCount(t, fmt.Sprint("PLANT", i), rows)
				linktest.InOrder(t, r.targets.Seqs(fmt.Sprint("PLANT", i)), 1, rows)
			}
			if log.Count("compression history") > 0 {
				t.Error(log.All())
			}
			n = s.Load().Conn().Stats().BytesSent
		})
		return n
	}
	if near, far := traffic(time.Millisecond), traffic(30*time.Millisecond); far > near*2/3 {
		t.Errorf("the exports take %d bytes to a near hub, and %d to a far one", near, far)
	}
}

// An edge that ignores its own limit loses the surplus export, until another history has ended.
func TestHubBoundsHistories(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		h := r.dialRaw(t)
		h.hello(r)
		id := uint32(1)
		export := func() (forget func(), refused bool) {
			id++
			o := frame.Offer{ID: id, Stream: "S", To: fmt.Sprint("PLANT", id), UID: exportdata.UID{3}, Incarnation: 1, Base: 1}
			h.ctl.Write(o.Append(nil))
			var b frame.Builder
			b.Reset(id, 1, 1, 1, exportdata.Seed(o.UID, 1, 1))
			for i := range 200 {
				b.Msg(1, "s", nil, bytes.Repeat([]byte{byte(i % 7), byte(i % 11)}, 9))
			}
			lane, err := h.conn.OpenLane(t.Context())
			for err == nil {
				var typ frame.Type
				var content []byte
				typ, content, err = h.r.Next(nil)
				switch typ {
				case frame.TypeAccept:
					lane.Write(frame.AppendOpen(nil, id))
					lane.Write(new(frame.Packer).Repack(b.AppendFrames(nil, true), frame.BatchLayout, func([]byte) bool { return true }))
				case frame.TypePosition, frame.TypeAck, frame.TypeError:
					return func() { lane.Write(frame.Forget) }, strings.Contains(string(content), "compression history")
				}
			}
			t.Fatal(err)
			return nil, false
		}
		forgetFirst, _ := export()
		for n := 2; n <= 9; n++ {
			if _, refused := export(); refused != (n == 9) {
				t.Fatalf("history %d is refused: %t", n, refused)
			}
		}
		forgetFirst()
		time.Sleep(time.Second) // simulated
		if _, refused := export(); refused {
			t.Error("a history that has ended still counts")
		}
	})
}
