package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	bucketName   = "PRICES"
	bucketStream = "KV_" + bucketName
	valueSize    = 200
)

// bucketBenches returns the cases in which one client puts or gets one key after the other.
func bucketBenches() []benchCase {
	return []benchCase{
		{name: "kv-put-500-always", syncAlways: true, run: benchPut(500)},
		{name: "kv-put-60k-always", syncAlways: true, extra: 5 * time.Minute, run: benchPut(60_000)},
		{name: "kv-get-500", run: benchGet(500)},
		{name: "kv-get-60k", extra: time.Minute, run: benchGet(60_000)},
	}
}

// bucket is a key-value bucket that begins with payload i under key i.
type bucket struct {
	jetstream.KeyValue
	keys   int
	values payloads
}

func keyName(i int) string { return "item." + strconv.Itoa(i) }

// scattered returns the key for request i. Requests that follow each other get distant keys.
func (b bucket) scattered(i int) int {
	const prime = 7919
	return i % b.keys * prime % b.keys
}

// fillBucket creates a bucket with that many keys.
func (e *env) fillBucket(ctx context.Context, keys int) (bucket, error) {
	js, err := e.publisher()
	if err != nil {
		return bucket{}, err
	}
	kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: bucketName})
	if err != nil {
		return bucket{}, fmt.Errorf("create bucket: %w", err)
	}
	b := bucket{kv, keys, newPayloads(valueSize)}
	return b, fill(ctx, js, keys, func(i int) *nats.Msg {
		return &nats.Msg{Subject: "$KV." + bucketName + "." + keyName(i), Data: b.values.at(i)}
	})
}

// expect returns an error unless the key has that payload.
func (b bucket) expect(ctx context.Context, key, payload int) error {
	entry, err := b.Get(ctx, keyName(key))
	if err != nil {
		return fmt.Errorf("get %s: %w", keyName(key), err)
	}
	return b.values.check(payload, entry.Value())
}

// benchPut replaces values in a bucket with that many keys.
func benchPut(keys int) benchFunc {
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		b, err := e.fillBucket(ctx, keys)
		if err != nil {
			return nil, 0, 0, err
		}
		last := keys // the latest revision, and the number of its payload
		ms, puts, cpu, err := e.roundTrips(func() error {
			last++
			revision, err := b.Put(ctx, keyName(b.scattered(last)), b.values.at(last))
			if err == nil && revision != uint64(last) {
				return fmt.Errorf("put %d has the revision %d", last, revision)
			}
			return err
		})
		if err != nil {
			return nil, 0, 0, err
		}
		return ms, puts, cpu, b.expect(ctx, b.scattered(last), last)
	}
}

// benchGet reads values from a bucket with that many keys.
func benchGet(keys int) benchFunc {
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		b, err := e.fillBucket(ctx, keys)
		if err != nil {
			return nil, 0, 0, err
		}
		asked := 0
		return e.roundTrips(func() error {
			asked++
			key := b.scattered(asked)
			return b.expect(ctx, key, key)
		})
	}
}
