package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"petiole/internal/jetstream/natsformat"
	"petiole/test/interop/programs"
)

// cappedEdge returns an edge program that may use 256 MiB.
func cappedEdge(t *testing.T) string {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("only Linux counts mapped memory against the limit")
	}
	p := programs.Programs{Edge: *edge, NatsServer: *natsServer}
	check(p.Missing(t.Context(), t.TempDir()))
	capped := filepath.Join(t.TempDir(), "capped")
	check(os.WriteFile(capped, fmt.Appendf(nil, "#!/bin/sh\nulimit -d 262144 && exec %q \"$@\"\n", p.Edge), 0o700))
	return capped
}

// Restores that are refused fit into 256 MiB, whatever their archives unpack to.
func TestRefusalsUnderAMemoryCap(t *testing.T) {
	capped := cappedEdge(t)
	t.Run("stores", func(t *testing.T) { refuseStores(t, capped) })
	t.Run("streams", func(t *testing.T) { refuseStreams(t, capped) })
}

func refuseStores(t *testing.T, capped string) {
	z := must(zstd.NewReader(bytes.NewReader(must(os.ReadFile("../../../../node/ops/storagetool/testdata/3560237/store.backup")))))
	defer z.Close()
	genuine := tar.NewReader(z)
	headName, head := must(genuine.Next()).Name, must(io.ReadAll(genuine))
	add := func(w *tar.Writer, name string, data []byte) {
		check(w.WriteHeader(&tar.Header{Name: name, Size: int64(len(data))}))
		must(w.Write(data))
	}
	manifest := func(begin, repeated string) func(*tar.Writer, io.Writer) {
		return func(w *tar.Writer, _ io.Writer) {
			block := bytes.Repeat([]byte(repeated), 1<<20/len(repeated))
			check(w.WriteHeader(&tar.Header{Name: "manifest.json", Size: int64(len(begin) + 100*len(block))}))
			must(w.Write([]byte(begin)))
			for range 100 {
				must(w.Write(block))
			}
		}
	}
	for want, write := range map[string]func(w *tar.Writer, raw io.Writer){
		"is not what its manifest says": manifest(`{"format":1,"files":[`, "{},"),
		"a value is too long":           manifest(`{"format":1,"files":[{"name":"`, "x"),
		"make room": func(w *tar.Writer, _ io.Writer) {
			check(w.WriteHeader(&tar.Header{Name: "store/meta.db", Size: 1 << 60}))
		},
		"it holds more than 1048576 files": func(w *tar.Writer, raw io.Writer) {
			check(w.Flush())
			writeEmptyFiles(raw, 1<<20+1)
		},
	} {
		var b bytes.Buffer
		packed := must(zstd.NewWriter(&b, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(64<<20))) // the largest window
		w := tar.NewWriter(packed)
		add(w, headName, head)
		write(w, packed)
		check(packed.Close())
		name, parent := filepath.Join(t.TempDir(), "backup"), t.TempDir()
		check(os.WriteFile(name, b.Bytes(), 0o600))
		out, err := exec.CommandContext(t.Context(), capped, "storage", "restore", name, "-sd", filepath.Join(parent, "store")).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) || len(must(os.ReadDir(parent))) > 0 {
			t.Errorf("%d bytes give %v and %.300s, want %q and nothing left", b.Len(), err, out, want)
		}
	}
}

// writeEmptyFiles writes the tar headers of n files. It patches one header, which is much faster than
// a tar.Writer. Each digit of a name has its complement, so the checksum stays the same.
func writeEmptyFiles(to io.Writer, n int) {
	const dir, digits = "store/", 6
	var b bytes.Buffer
	check(tar.NewWriter(&b).WriteHeader(&tar.Header{Name: dir + strings.Repeat("ap", digits)}))
	header := b.Bytes()
	for i := range n {
		for d := range digits {
			digit := byte(i >> (4 * d) & 15)
			header[len(dir)+2*d], header[len(dir)+2*d+1] = 'a'+digit, 'p'-digit
		}
		must(to.Write(header))
	}
}

func refuseStreams(t *testing.T, capped string) {
	work := t.TempDir()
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
