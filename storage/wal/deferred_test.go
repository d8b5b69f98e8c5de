package wal_test

import (
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/simfs"
	"petiole/storage/wal"
)

func TestDeferred(t *testing.T) {
	const delay = 900 * time.Millisecond
	small := []byte("reading")
	for name, c := range map[string]struct {
		options func(*wal.Options)
		first   bool                 // a commit has preceded the record by half of SummaryDelay
		then    func(*wal.Log) error // follows the deferred record
		want    time.Duration        // when that is applied
	}{
		"alone":              {want: delay},
		"with sync_interval": {options: relaxed},
		"a summary is due":   {first: true, want: wal.SummaryDelay / 2},
		"a commit":           {then: (*wal.Log).Commit},
		"a close":            {then: (*wal.Log).Close},
		"an awaited record": {then: func(l *wal.Log) error {
			_, err := l.Append(1, nil, small)
			return err
		}},
		"many bytes": {then: func(l *wal.Log) error {
			_, err := l.AppendDeferred(delay, 1, nil, make([]byte, 32<<10))
			return err
		}},
		"one with a shorter delay": {want: delay / 10, then: func(l *wal.Log) error {
			_, err := l.AppendLazyDeferred(delay/10, 1, nil, small)
			return err
		}},
		"a later one": {want: delay, then: func(l *wal.Log) error {
			time.Sleep(delay / 3)
			_, err := l.AppendLazyDeferred(delay, 1, nil, small)
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				applied := make(chan time.Time, 1)
				l := open(t, simfs.New(1), func(o *wal.Options) {
					o.OnCommit = func(records []wal.Record) {
						if records[0].Tag != nil {
							applied <- time.Now()
						}
					}
					if c.options != nil {
						c.options(o)
					}
				})
				if c.first {
					put(t, l, "first")
					time.Sleep(wal.SummaryDelay / 2)
				}
				began := time.Now()
				_, err := l.AppendDeferred(delay, 1, "tag", small)
				if l.KickOrCommit(); err == nil && c.then != nil {
					err = c.then(l)
				}
				if err != nil {
					t.Fatal(err)
				}
				l.KickOrCommit()
				if got := (<-applied).Sub(began); got != c.want {
					t.Errorf("the record is applied after %v, want %v", got, c.want)
				}
			})
		})
	}
}
