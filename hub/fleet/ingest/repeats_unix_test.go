//go:build unix

package ingest_test

import (
	"bytes"
	"fmt"
	"os"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	engine "petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/formats"
	"petiole/internal/jetstream/stream"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
	"petiole/sync/export"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkSiteReplay sends a site's backlog in turns to two head offices, of which one has the rules of 0.6 and so
// searches for no repeats. It compares the processor times of both ends together.
func BenchmarkSiteReplay(b *testing.B) {
	for _, subjects := range []int{1, 500} {
		b.Run(fmt.Sprint("subjects=", subjects), func(b *testing.B) {
			site, rules := fillSite(b, subjects), []stream.Rules{stream.RulesFourth, stream.RulesCurrent}
			var ratios []float64
			for b.Loop() {
				cpu := map[stream.Rules]time.Duration{}
				for _, i := range []int{0, 1, 1, 0} { // neither gains from its place in the order
					cpu[rules[i]] += replay(b, site, rules[i])
				}
				ratios = append(ratios, float64(cpu[stream.RulesCurrent])/float64(cpu[stream.RulesFourth]))
			}
			slices.Sort(ratios)
			b.ReportMetric(ratios[len(ratios)/2], "median-ratio")
		})
	}
}

// replay returns the processor time in which the site's stream reaches the disk of a new head office.
func replay(b *testing.B, site *node, rules stream.Rules) time.Duration {
	limit := formats.NewLimit(formats.Version{Store: formats.Current().Store, Rules: int(rules)})
	office := startHub(b, b.TempDir(), "127.0.0.1:0", nil, func(o *engine.Options) { o.Limit = limit })
	defer os.RemoveAll(office.dir)
	defer office.stop()
	device, err := auth.LoadDevice(site.dir, nil, nil)
	if err != nil {
		b.Fatal(err)
	}
	uplink, err := link.NewEdge(link.EdgeOptions{
		Device: device, Sources: export.Engine(site.engine), States: export.Meta(site.engine.Meta()),
		Config: link.EdgeConfig{
			URLs: []string{"quic://" + office.link.Addr().String()}, Auth: auth.Login{User: "edge", Password: "pw"}, Name: "plant", Site: true,
			TLS: auth.ClientTLS{Pinned: office.link.Fingerprint()}, Exports: []transfer.Export{{Stream: "PLANT", To: "PLANT"}},
		},
	})
	if err != nil {
		b.Fatal(err)
	}
	defer uplink.Close()
	runtime.GC()
	start := cpuTime(b)
	uplink.Start()
	var st *engine.Stream
	testwait.Until(b, "the replay", func() (ok bool) {
		st, ok = office.engine.Stream("PLANT")
		return ok && st.DurableState().Last == backlog
	})
	if err := office.engine.Checkpoint(); err != nil {
		b.Fatal(err)
	}
	id, _ := device.PublicKey() // the link has used it
	if _, searched := st.RepeatsOf(id); searched != (rules == stream.RulesCurrent) {
		b.Errorf("under rules %d, searched is %t", rules, searched)
	}
	return cpuTime(b) - start
}

const backlog = 50_000

// fillSite returns a site with a backlog. Ten gateways take turns with eight messages each.
func fillSite(b *testing.B, subjects int) *node {
	site := startNode(b, b.TempDir())
	st, err := site.engine.EnsureStream(api.StreamConfig{Name: "PLANT"})
	if err != nil {
		b.Fatal(err)
	}
	in := &command.Ingest{Edge: "gateways", Incarnation: 1, Base: 1, PrevChain: exportdata.Seed(exportdata.UID{}, 1, 1)}
	in.Chain = in.PrevChain
	data, done := bytes.Repeat([]byte("0123456789abcdef"), 8), make(chan error, 1)
	for in.Through < backlog {
		in.First, in.Msgs = in.Through+1, nil
		for range 1000 {
			in.Through++
			gateway := command.Annotation{Edge: fmt.Sprint("gw-", in.Through/8%10), Stream: "EXPORT_PLANT"}
			subject := fmt.Sprint(gateway.Edge, ".temp.", in.Through/80%uint64(subjects))
			in.Msgs = append(in.Msgs, gateway.Apply(&exportdata.Msg{Seq: in.Through, Time: int64(in.Through) * 1_000_003, Subject: subject, Data: data}))
		}
		st.Ingest(in, func(_ command.Position, err error) { done <- err })
		if err := <-done; err != nil {
			b.Fatal(err)
		}
	}
	if err := site.engine.Checkpoint(); err != nil {
		b.Fatal(err)
	}
	return site
}
