package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// makeBucket creates the key-value bucket B as nats.go does.
func makeBucket(p *peer, args object, _ int) (string, error) {
	a, err := decode[struct {
		History      uint8
		MaxValueSize int32         `json:"max_value_size"`
		MaxBytes     int64         `json:"max_bytes"`
		MarkerTTL    time.Duration `json:"marker_ttl"`
		Memory       bool
	}](args)
	if err != nil {
		return "", err
	}
	js, err := jetstream.New(p.nc)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), answerTimeout)
	defer cancel()
	c := jetstream.KeyValueConfig{
		Bucket: "B", History: a.History, MaxValueSize: a.MaxValueSize, MaxBytes: a.MaxBytes, LimitMarkerTTL: a.MarkerTTL,
	}
	if a.Memory {
		c.Storage = jetstream.MemoryStorage
	}
	for { // retry while nats-server is still deleting an earlier stream of that name
		if _, err = js.CreateKeyValue(ctx, c); err == nil || ctx.Err() != nil || !strings.Contains(err.Error(), "10049") {
			return fmt.Sprint(err), nil
		}
		time.Sleep(pollInterval)
	}
}

// keyArgs are the arguments of the verb "key". Do names the key-value operation, and Key is a key
// or a pattern of keys.
type keyArgs struct {
	Do       string
	Key      string
	Size     int
	Revision uint64
	TTL      time.Duration
	// Options for watches.
	IgnoreDeletes bool `json:"ignore_deletes"`
	MetaOnly      bool `json:"meta_only"`
	History       bool
}

// useKey performs one of nats.go's key-value operations on bucket B.
func useKey(p *peer, args object, _ int) (string, error) {
	a, err := decode[keyArgs](args)
	if err != nil {
		return "", err
	}
	js, err := jetstream.New(p.nc)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), answerTimeout)
	defer cancel()
	kv, err := js.KeyValue(ctx, "B")
	if err != nil {
		return err.Error(), nil
	}
	return a.use(ctx, kv)
}

func (a keyArgs) use(ctx context.Context, kv jetstream.KeyValue) (string, error) {
	value := make([]byte, a.Size)
	switch a.Do {
	case "put":
		return said(kv.Put(ctx, a.Key, value))
	case "create":
		var opts []jetstream.KVCreateOpt
		if a.TTL > 0 {
			opts = append(opts, jetstream.KeyTTL(a.TTL))
		}
		return said(kv.Create(ctx, a.Key, value, opts...))
	case "update":
		return said(kv.Update(ctx, a.Key, value, a.Revision))
	case "delete", "purge":
		var opts []jetstream.KVDeleteOpt
		if a.Revision > 0 {
			opts = append(opts, jetstream.LastRevision(a.Revision))
		}
		if a.TTL > 0 {
			opts = append(opts, jetstream.PurgeTTL(a.TTL))
		}
		if a.Do == "delete" {
			return said("", kv.Delete(ctx, a.Key, opts...))
		}
		return said("", kv.Purge(ctx, a.Key, opts...))
	case "get":
		if a.Revision > 0 {
			return entry(kv.GetRevision(ctx, a.Key, a.Revision))
		}
		return entry(kv.Get(ctx, a.Key))
	case "history":
		all, err := kv.History(ctx, a.Key)
		var lines []string
		for _, e := range all {
			line, _ := entry(e, nil)
			lines = append(lines, line)
		}
		return said(strings.Join(lines, "\n"), err)
	case "keys":
		keys, err := kv.Keys(ctx)
		slices.Sort(keys)
		return said(strings.Join(keys, " "), err)
	case "purge-deletes":
		return said("", kv.PurgeDeletes(ctx, jetstream.DeleteMarkersOlderThan(-1)))
	case "watch":
		return a.watch(ctx, kv)
	}
	return fmt.Sprintf("nothing is known of doing %q to a key", a.Do), nil
}

// watch starts a key-value watcher, and returns its initial entries as text.
func (a keyArgs) watch(ctx context.Context, kv jetstream.KeyValue) (string, error) {
	var opts []jetstream.WatchOpt
	if a.IgnoreDeletes {
		opts = append(opts, jetstream.IgnoreDeletes())
	}
	if a.MetaOnly {
		opts = append(opts, jetstream.MetaOnly())
	}
	if a.History {
		opts = append(opts, jetstream.IncludeHistory())
	} else if a.Revision > 0 {
		opts = append(opts, jetstream.ResumeFromRevision(a.Revision))
	}
	w, err := kv.Watch(ctx, a.Key, opts...)
	if err != nil {
		return err.Error(), nil
	}
	defer func() { _ = w.Stop() }()
	var lines []string
	for {
		select {
		case e := <-w.Updates():
			if e == nil {
				return strings.Join(lines, "\n"), nil
			}
			line, _ := entry(e, nil)
			lines = append(lines, line)
		case <-ctx.Done():
			return strings.Join(append(lines, "no end"), "\n"), nil
		}
	}
}

func said(v any, err error) (string, error) {
	if err != nil {
		return err.Error(), nil
	}
	return fmt.Sprint(v), nil
}

func entry(e jetstream.KeyValueEntry, err error) (string, error) {
	if err != nil {
		return err.Error(), nil
	}
	return fmt.Sprintf("%s #%d %v, %d bytes, %d before the last", e.Key(), e.Revision(), e.Operation(), len(e.Value()), e.Delta()), nil
}
