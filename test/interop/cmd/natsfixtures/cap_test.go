package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"petiole/internal/natsformat"
	"petiole/test/interop/programs"
)

// Restores that are refused fit into 256 MiB together, whatever their archives unpack to.
func TestRefusalsUnderAMemoryCap(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux counts mapped memory against the limit")
	}
	p := programs.Programs{Edge: *edge, NatsServer: *natsServer}
	check(p.Missing(t.Context(), t.TempDir()))
	work := t.TempDir()
	capped := filepath.Join(work, "capped")
	check(os.WriteFile(capped, fmt.Appendf(nil, "#!/bin/sh\nulimit -d 262144 && exec %q \"$@\"\n", p.Edge), 0o700))

	snapshot := func(consumers []natsformat.Consumer, extra []byte, sizes ...int) []byte { // the size 0 has an invalid subject
		var b bytes.Buffer
		w := must(natsformat.NewSnapshotWriter(&b, natsformat.State{FirstSeq: 1, Messages: 1, LastSeq: 1 << 30}, consumers))
		for i, size := range sizes {
			check(w.Write(&natsformat.Message{Sequence: uint64(i + 1), Subject: "a"[:min(size, 1)], Data: make([]byte, size)}))
		}
		check(w.WriteExtra(natsformat.ExtraState, extra))
		check(w.Close())
		return b.Bytes()
	}
	truncated := func(b []byte) []byte { return b[:len(b)-1] }
	busy := natsformat.Consumer{Name: "c", Config: json.RawMessage(`{"ack_policy":"other"}`)}
	busy.State.Pending = map[uint64]natsformat.Pending{}
	for seq := range uint64(1 << 20) {
		busy.State.Pending[seq+1] = natsformat.Pending{}
	}
	var longSubjects bytes.Buffer
	w := must(natsformat.NewSnapshotWriter(&longSubjects, natsformat.State{}, nil))
	for seq := range uint64(3000) {
		check(w.Write(&natsformat.Message{Sequence: seq + 1, Subject: fmt.Sprint(strings.Repeat("s", 32000), seq)}))
	}
	check(w.Close())
	archives := [][]byte{
		truncated(snapshot(nil, nil, 64<<20, 64<<20)),
		truncated(snapshot(nil, nil, 8<<20, 8<<20, 1<<20, 1<<20)),
		snapshot([]natsformat.Consumer{busy}, nil),
		snapshot([]natsformat.Consumer{{Name: "c", Config: busy.Config}}, nil, 64<<20),
		snapshot(nil, make([]byte, 32<<20)),
		// These are faulty only after a large message, or after large indexes.
		snapshot(nil, []byte("state"), 64<<20),
		snapshot(nil, nil, 64<<20, 0),
		truncated(longSubjects.Bytes()),
	}
	withServer(capped, work, filepath.Join(work, "store"), func(a, _ client) {
		var uploads sync.WaitGroup
		for i := range 2 * len(archives) {
			uploads.Go(func() {
				if outcome := a.upload(fmt.Sprint("S", i), archives[i%len(archives)]); !strings.Contains(outcome, "restore failed") {
					t.Errorf("archive %d: %.200s", i%len(archives), outcome)
				}
			})
		}
		uploads.Wait()
		if info := must(a.js.AccountInfo()); info.Streams != 0 || info.Store != 0 {
			t.Errorf("the account has %+v", info.Tier)
		}
	})
}

// upload sends a snapshot in chunks, and returns the outcome.
func (c client) upload(name string, snapshot []byte) string {
	var reply struct {
		Subject string `json:"deliver_subject"`
	}
	check(json.Unmarshal(c.request("STREAM.RESTORE."+name, `{"config":{},"state":{}}`), &reply))
	for {
		n := min(len(snapshot), 128<<10)
		m, err := c.nc.Request(reply.Subject, snapshot[:n], 2*time.Minute)
		if err != nil {
			return err.Error()
		}
		if snapshot = snapshot[n:]; n == 0 || len(m.Data) > 0 {
			return string(m.Data)
		}
	}
}
