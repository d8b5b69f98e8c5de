//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// needs are a program's use of the resources.
type needs [len(resources)]int64

// A need may rise by a tenth and the slack without counting as growth.
var resources = [...]struct {
	name  string
	slack int64
}{{"MiB of memory", 8}, {"goroutines", 20}, {"descriptors", 10}, {"MiB of disk", 16}, {"KiB of books", 2}}

// levels has the needs in each quarter of a run, by the program's store.
type levels map[string][4][len(resources)]level

// level is the range of one need. A leak raises both ends, and a busy moment only the peak.
type level struct{ least, peak int64 }

func (l level) String() string { return fmt.Sprintf("%d-%d", l.least, l.peak) }

// watch takes a sample now, and another after each pause, until end.
func (l levels) watch(ctx context.Context, quarter int, servers []*server, pause time.Duration, end time.Time) error {
	for {
		err := errors.Join(l.sample(ctx, quarter, servers), rig.Pause(ctx, min(pause, time.Until(end))))
		if err != nil || !time.Now().Before(end) {
			return err
		}
	}
}

func (l levels) sample(ctx context.Context, quarter int, servers []*server) error {
	for _, s := range servers {
		now, err := s.needs(ctx)
		if err != nil {
			return fmt.Errorf("measure %s: %w", s.conf, err)
		}
		quarters := l[s.store]
		for i, n := range now {
			was := quarters[quarter][i]
			quarters[quarter][i] = level{min(cmp.Or(was.least, n), n), max(was.peak, n)}
		}
		l[s.store] = quarters
	}
	return nil
}

// judge prints the levels, and compares the peaks of the last quarter and the first half.
func (l levels) judge() (err error) {
	for _, store := range slices.Sorted(maps.Keys(l)) {
		name, p := filepath.Base(store), l[store]
		fmt.Printf("deliver: %s:", name)
		for i, r := range resources {
			fmt.Printf("  %v %v %v %v %s", p[0][i], p[1][i], p[2][i], p[3][i], r.name)
			if early := max(p[0][i].peak, p[1][i].peak); p[3][i].peak > early+early/10+r.slack {
				err = errors.Join(err, fmt.Errorf("%s has grown from %d to %d %s", name, early, p[3][i].peak, r.name))
			}
		}
		fmt.Println()
	}
	return err
}

func (s *server) needs(ctx context.Context) (needs, error) {
	usage, err1 := s.Usage()
	page, err2 := s.metrics(ctx)
	goroutines, err3 := metric(page, "go_goroutines")
	descriptors, err4 := metric(page, "process_open_fds")
	books, err5 := s.books(ctx)
	return needs{usage.Anon >> 20, goroutines, descriptors, sizeOf(s.store) >> 20, books >> 10}, errors.Join(err1, err2, err3, err4, err5)
}

// completeness logs returns the size of a hub's records of periods. An edge has none.
func (s *server) books(ctx context.Context) (size int64, err error) {
	if s.login != nil { // a plant admits only its machines
		return 0, nil
	}
	err = s.ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		bucket, err := js.Stream(ctx, "KV_petiole-books")
		if err == nil {
			size = int64(bucket.CachedInfo().State.Bytes)
		} else if !errors.Is(err, jetstream.ErrStreamNotFound) {
			return err
		}
		return nil
	})
	return size, err
}

func (s *server) metrics(ctx context.Context) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.http+"/metrics", nil)
	if err != nil {
		return "", err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	page, err := io.ReadAll(res.Body)
	return string(page), err
}

func metric(page, name string) (n int64, _ error) {
	_, rest, _ := strings.Cut(page, "\n"+name+" ")
	if _, err := fmt.Sscan(rest, &n); err != nil {
		return 0, fmt.Errorf("metric %s: %w", name, err)
	}
	return n, nil
}

// sizeOf adds up the files below dir, and skips those that vanish meanwhile. It also skips a
// compaction's copy: that lasts for seconds, so chance would decide which quarter counts it.
func sizeOf(dir string) (size int64) {
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, _ error) error {
		if info != nil && filepath.Ext(path) != ".compact" {
			size += info.Size()
		}
		return nil
	})
	return size
}
