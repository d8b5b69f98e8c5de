package main

import (
	"archive/zip"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/test/interop/programs"
)

var (
	edge       = flag.String("edge", "", "the edge program (default: build it)")
	natsServer = flag.String("nats-server", "", "the nats-server program (default: build it)")
)

// Each version's store arrives whole in an edge, and goes back to nats-server by snapshot.
func TestThereAndBack(t *testing.T) {
	p := programs.Programs{Edge: *edge, NatsServer: *natsServer}
	check(p.Missing(t.Context(), t.TempDir()))
	for _, version := range versions {
		t.Run(version, func(t *testing.T) {
			work := t.TempDir()
			z := must(zip.OpenReader(filepath.Join("..", "..", fixtures, version+".zip")))
			defer z.Close()
			check(os.CopyFS(filepath.Join(work, "fixture"), z))
			var want map[string]wantStream
			check(json.Unmarshal(must(os.ReadFile(filepath.Join(work, "fixture", "want.json"))), &want))

			store := filepath.Join(work, "edge")
			out, err := exec.CommandContext(t.Context(), p.Edge, "storage", "import", "--from-nats", filepath.Join(work, "fixture", "stopped"), "-sd", store).CombinedOutput()
			if err != nil || !strings.Contains(string(out), fmt.Sprintf("imported %d streams", len(want))) {
				t.Fatalf("%v\n%s", err, out)
			}
			configs := map[string]json.RawMessage{}
			withServer(p.Edge, work, store, func(a, b client) {
				compare(t, "edge", want, a, b)
				for _, c := range []client{a, b} {
					c.snapshots(work)
					for name := range c.js.StreamNames() {
						var info struct{ Config json.RawMessage }
						check(json.Unmarshal(c.request("STREAM.INFO."+name, ""), &info))
						configs[c.account+"/"+name] = info.Config
					}
				}
				resumeConsumer(t, "edge", a)
				resumeCopies(t, a)
			})
			withServer(p.NatsServer, work, filepath.Join(work, "nats"), func(a, b client) {
				// nats-server takes a restored origin for a new stream, and its source would copy it again.
				delete(configs, "A/EVENTS")
				delete(want, "A/EVENTS")
				for _, key := range slices.Sorted(maps.Keys(configs)) {
					account, name, _ := strings.Cut(key, "/")
					map[string]client{"A": a, "B": b}[account].restore(name, configs[key], must(os.ReadFile(filepath.Join(work, "snapshots", account, name))))
				}
				compare(t, "nats-server", want, a, b)
				resumeConsumer(t, "nats-server", a)
			})
		})
	}
}

func (c client) restore(name string, config json.RawMessage, snapshot []byte) {
	var reply struct {
		Subject string `json:"deliver_subject"`
	}
	check(json.Unmarshal(c.request("STREAM.RESTORE."+name, fmt.Sprintf(`{"config":%s,"state":{}}`, config)), &reply))
	for _, chunk := range [][]byte{snapshot, nil} {
		// Only the response's own error counts: a mirror has one too until its origin is restored.
		var response struct{ Error json.RawMessage }
		if got := must(c.nc.Request(reply.Subject, chunk, time.Minute)).Data; len(got) > 0 {
			check(json.Unmarshal(got, &response))
		}
		if response.Error != nil {
			panic(fmt.Sprintf("restore %s: %s", name, response.Error))
		}
	}
}

func compare(t *testing.T, server string, want map[string]wantStream, a, b client) {
	t.Helper()
	got := map[string]wantStream{}
	a.describe(got)
	b.describe(got)
	for name, w := range want {
		g := got[name]
		if !maps.Equal(g.Messages, w.Messages) || g.State.LastSeq != w.State.LastSeq || g.State.Bytes != w.State.Bytes || len(g.Consumers) != len(w.Consumers) {
			t.Errorf("%s: %s has %+v, want %+v with the same messages", server, name, g.State, w.State)
			continue
		}
		for consumer, w := range w.Consumers {
			g := g.Consumers[consumer]
			if g.Delivered.Consumer != w.Delivered.Consumer || g.NumPending != w.NumPending || g.NumAckPending != w.NumAckPending || g.NumRedelivered != w.NumRedelivered {
				t.Errorf("%s: %s has the consumer %+v, want %+v", server, name, g, w)
			}
		}
	}
}

// resumeConsumer checks that a consumer continues where it stopped.
func resumeConsumer(t *testing.T, server string, a client) {
	t.Helper()
	// The pending messages come first if the fixture is older than their ack_wait.
	var sequences []uint64
	for len(sequences) == 0 || sequences[len(sequences)-1] <= 20 {
		reply := a.fetch("ORDERS", "worker", 1)[0].Reply
		tokens := strings.Split(reply, ".")
		sequences = append(sequences, must(strconv.ParseUint(tokens[len(tokens)-4], 10, 64)))
	}
	for _, seq := range sequences {
		if !slices.Contains([]uint64{10, 12, 15, 16, 17, 18, 20, 22}, seq) {
			t.Errorf("%s: the consumer delivers %v", server, sequences)
		}
	}
}

// resumeCopies checks that a mirror and a source continue where they stopped.
func resumeCopies(t *testing.T, a client) {
	t.Helper()
	a.publish("events", 1)
	for _, name := range []string{"MIRROR", "SOURCED"} {
		await("the new message in "+name, func() bool { return must(a.js.StreamInfo(name)).State.Msgs >= 7 })
		if m := must(a.js.GetMsg(name, 7)); name == "SOURCED" && strings.Fields(m.Header.Get("Nats-Stream-Source"))[1] != "7" {
			t.Errorf("the source continues with %v", m.Header)
		}
	}
}
