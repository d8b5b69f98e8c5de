package main

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// objectBenches returns the cases in which one client puts or gets one object after the other. Their
// rates count objects.
func objectBenches() []benchCase {
	return []benchCase{
		{name: "object-put-16KiB-always", syncAlways: true, run: benchObjectPut(16 << 10)},
		{name: "object-put-48MiB-always", syncAlways: true, extra: time.Minute, run: benchObjectPut(48 << 20)},
		{name: "object-get-16KiB", run: benchObjectGet(16 << 10)},
		{name: "object-get-48MiB", extra: time.Minute, run: benchObjectGet(48 << 20)},
	}
}

// objects is an object store in which object i holds payload i.
type objects struct {
	store    jetstream.ObjectStore
	contents payloads
	count    int
	read     bytes.Buffer // is reused, so that allocations do not slow the client down
}

// newObjects creates a store for objects of that size, and puts the first one.
func (e *env) newObjects(ctx context.Context, size int) (*objects, error) {
	js, err := e.publisher()
	if err != nil {
		return nil, err
	}
	store, err := js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "FILES"})
	if err != nil {
		return nil, fmt.Errorf("create object store: %w", err)
	}
	o := &objects{store: store, contents: newPayloads(size)}
	o.read.Grow(size + bytes.MinRead)
	return o, o.putNext(ctx)
}

func (o *objects) putNext(ctx context.Context) error {
	o.count++
	if _, err := o.store.PutBytes(ctx, strconv.Itoa(o.count), o.contents.at(o.count)); err != nil {
		return fmt.Errorf("put object %d: %w", o.count, err)
	}
	return nil
}

// getLast reads the latest object, and checks its bytes.
func (o *objects) getLast(ctx context.Context) error {
	object, err := o.store.Get(ctx, strconv.Itoa(o.count))
	if err != nil {
		return fmt.Errorf("get object %d: %w", o.count, err)
	}
	defer object.Close()
	o.read.Reset()
	if _, err := o.read.ReadFrom(object); err != nil {
		return fmt.Errorf("read object %d: %w", o.count, err)
	}
	return o.contents.check(o.count, o.read.Bytes())
}

// benchObjectPut puts new objects of that size.
func benchObjectPut(size int) benchFunc {
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		o, err := e.newObjects(ctx, size)
		if err != nil {
			return nil, 0, 0, err
		}
		ms, puts, cpu, err := e.timeCalls(func() error { return o.putNext(ctx) })
		if err != nil {
			return nil, 0, 0, err
		}
		return ms, puts, cpu, o.getLast(ctx)
	}
}

// benchObjectGet reads one object of that size again and again.
func benchObjectGet(size int) benchFunc {
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		o, err := e.newObjects(ctx, size)
		if err != nil {
			return nil, 0, 0, err
		}
		return e.timeCalls(func() error { return o.getLast(ctx) })
	}
}
