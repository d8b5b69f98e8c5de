//go:build linux

// Wine runs the Windows build of the edge. It creates streams, publishes, kills the edge, and
// checks after a restart that every acknowledged message is there. Then it installs the edge as a
// service, and removes it.
//
//	go run ./test/faults/wine
//
// It needs Debian's packages wine64 and gcc-mingw-w64-x86-64. The result holds for Windows only as
// far as wine has the same restrictions, such as on syncing a directory or renaming an open file.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

func main() { rig.Main("wine", run) }

const (
	lives   = 3
	streams = 3
	// most is the maximum file size, in bytes, for a stream with few messages.
	most = 4 << 20
	// startTimeout is how long the edge may take to start. It is long because wine creates its
	// virtual drive at the first start.
	startTimeout = 3 * time.Minute
)

func run(ctx context.Context, args []string) (err error) {
	fs := flag.NewFlagSet("wine", flag.ContinueOnError)
	msgs := fs.Int("msgs", 500, "messages for each stream in each life")
	edge := fs.String("edge", "", "edge.exe (default: built from this repository)")
	wine := fs.String("wine", "/usr/lib/wine/wine64", "wine's loader")
	keep := fs.String("dir", "", "directory for store and logs; kept (default: a temporary one, removed)")
	if err := fs.Parse(args); err != nil {
		return err
	}
	dir, remove, err := rig.WorkDir(*keep, "wine-")
	if err != nil {
		return err
	}
	defer remove(&err)
	t := &test{ctx: ctx, dir: dir, wine: *wine, exe: filepath.Join(dir, "edge.exe")}
	if err := t.prepare(*edge); err != nil {
		return err
	}
	for life := range lives {
		err := t.live(*msgs)
		if err == nil {
			err = t.settle()
		}
		if err != nil {
			log, _ := os.ReadFile(filepath.Join(dir, "edge.log"))
			return fmt.Errorf("life %d: %w; the log:\n%s", life+1, err, log[max(0, len(log)-2000):])
		}
		fmt.Printf("wine: life %d: %d messages in each of %d streams, then killed\n", life+1, t.sent, streams)
	}
	return t.service()
}

type test struct {
	ctx       context.Context
	dir       string
	wine, exe string
	url       string
	sent      int // number of messages published to each stream
}

// random is the C source of a replacement for the Windows DLL from which Go programs get random
// numbers. Older versions of wine lack that DLL.
const random = `#include <windows.h>
BOOLEAN WINAPI SystemFunction036(PVOID, ULONG);
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE p, SIZE_T n) { return SystemFunction036(p, (ULONG)n); }
`

// prepare puts the edge program, the DLL for random numbers and a configuration file into the
// test's directory.
func (t *test) prepare(edge string) error {
	if edge == "" {
		cmd := exec.CommandContext(t.ctx, "go", "build", "-o", t.exe, "petiole/cmd/edge")
		cmd.Env = append(os.Environ(), "GOOS=windows", "GOARCH=amd64", "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("build edge.exe: %w: %s", err, out)
		}
	} else if err := rig.Tool("cp", edge, t.exe); err != nil {
		return err
	}
	source := filepath.Join(t.dir, "random.c")
	if err := os.WriteFile(source, []byte(random), 0o600); err != nil {
		return err
	}
	boot := exec.CommandContext(t.ctx, t.wine, "wineboot", "-i")
	boot.Env = t.env()
	if out, err := boot.CombinedOutput(); err != nil {
		return fmt.Errorf("wineboot: %w: %s", err, out)
	}
	library := filepath.Join(t.dir, "prefix", "drive_c", "windows", "system32", "bcryptprimitives.dll")
	if err := rig.Tool("x86_64-w64-mingw32-gcc-win32", "-shared", "-o", library, source, "-ladvapi32"); err != nil {
		return err
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	addr := ln.Addr().String()
	t.url = "nats://" + addr
	conf := fmt.Sprintf("listen: %q\njetstream { store_dir: \"store\" }\n", addr)
	return errors.Join(ln.Close(), os.WriteFile(filepath.Join(t.dir, "edge.conf"), []byte(conf), 0o600))
}

func (t *test) env() []string {
	return append(os.Environ(), "WINEPREFIX="+filepath.Join(t.dir, "prefix"), "WINEDEBUG=-all", "WINEDLLOVERRIDES=mscoree,mshtml=")
}

// settle waits until wine has released the killed process's files.
func (t *test) settle() error {
	cmd := exec.CommandContext(t.ctx, filepath.Join(filepath.Dir(t.wine), "wineserver"), "-w")
	cmd.Env = t.env()
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("wait for wine: %w: %s", err, out)
	}
	return nil
}

// live starts the edge, checks the messages of earlier starts, publishes more, and kills the edge.
func (t *test) live(msgs int) error {
	cmd := exec.Command(t.wine, t.exe, "-c", "edge.conf")
	cmd.Dir = t.dir
	cmd.Env = t.env()
	edge, err := rig.StartCmd("edge.exe", filepath.Join(t.dir, "edge.log"), cmd)
	if err != nil {
		return err
	}
	defer edge.Kill()
	ctx, cancel := context.WithTimeout(t.ctx, startTimeout)
	defer cancel()
	var nc *nats.Conn
	for nc == nil {
		if nc, err = nats.Connect(t.url, nats.Timeout(time.Second)); err != nil && (ctx.Err() != nil || !edge.Alive()) {
			return fmt.Errorf("edge.exe does not serve: %w", err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	for i := range streams {
		name := fmt.Sprint("S", i)
		s, err := js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name}})
		if err != nil {
			return fmt.Errorf("create stream %s: %w", name, err)
		}
		if got := s.CachedInfo().State; got.Msgs != uint64(t.sent) || got.LastSeq != uint64(t.sent) {
			return fmt.Errorf("stream %s has %d messages up to %d, %d were acknowledged", name, got.Msgs, got.LastSeq, t.sent)
		}
		for seq := 1; seq <= t.sent; seq++ {
			if m, err := s.GetMsg(ctx, uint64(seq)); err != nil || string(m.Data) != body(name, seq) {
				return fmt.Errorf("message %d of stream %s: %w", seq, name, errors.Join(err, errors.New("not what was published")))
			}
		}
	}
	for seq := t.sent + 1; seq <= t.sent+msgs; seq++ {
		for i := range streams {
			name := fmt.Sprint("S", i)
			if _, err := js.Publish(ctx, name, []byte(body(name, seq))); err != nil {
				return fmt.Errorf("publish to stream %s: %w", name, err)
			}
		}
	}
	t.sent += msgs
	files, err := filepath.Glob(filepath.Join(t.dir, "store", "streams", "*", "msgs.db"))
	if err != nil || len(files) != streams {
		return fmt.Errorf("%d streams have files, want %d: %w", len(files), streams, err)
	}
	for _, name := range files {
		if fi, err := os.Stat(name); err != nil || fi.Size() > most {
			return fmt.Errorf("%s is longer than %d bytes: %w", name, most, err)
		}
	}
	return nil
}

func body(stream string, seq int) string { return fmt.Sprintf("message %d of %s", seq, stream) }
