//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// furnish creates the data that must survive an upgrade unchanged: several kinds of streams,
// consumers with work in progress, and a key-value bucket.
func furnish(ctx context.Context, url string, replicas int) error {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	for _, cfg := range []jetstream.StreamConfig{
		{Name: "WORK", Subjects: []string{"work.*"}, Retention: jetstream.WorkQueuePolicy},
		{Name: "INTEREST", Subjects: []string{"interest.*"}, Retention: jetstream.InterestPolicy},
		{Name: "AGING", Subjects: []string{"aging.*"}, MaxAge: 24 * time.Hour, MaxMsgsPerSubject: 3, AllowMsgTTL: true, AllowDirect: true},
	} {
		cfg.Replicas = replicas
		s, err := js.CreateStream(ctx, cfg)
		if err != nil {
			return fmt.Errorf("create stream %s: %w", cfg.Name, err)
		}
		c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "HALFWAY", AckPolicy: jetstream.AckExplicitPolicy, AckWait: time.Hour})
		if err != nil {
			return fmt.Errorf("create a consumer of %s: %w", cfg.Name, err)
		}
		for i := range 100 {
			subject := cfg.Subjects[0][:len(cfg.Subjects[0])-1] + strconv.Itoa(i%10)
			if _, err := js.Publish(ctx, subject, []byte(strconv.Itoa(i)), jetstream.WithMsgID(cfg.Name+strconv.Itoa(i))); err != nil {
				return fmt.Errorf("publish to %s: %w", cfg.Name, err)
			}
		}
		batch, err := c.Fetch(20)
		if err != nil {
			return err
		}
		n := 0
		for m := range batch.Messages() {
			if n++; n%3 != 0 {
				if err := m.DoubleAck(ctx); err != nil {
					return fmt.Errorf("acknowledge a message of %s: %w", cfg.Name, err)
				}
			}
		}
		if n != 20 || batch.Error() != nil {
			return fmt.Errorf("a consumer of %s got %d of 20 messages: %w", cfg.Name, n, batch.Error())
		}
	}
	kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "CFG", History: 5, LimitMarkerTTL: time.Hour, Replicas: replicas})
	if err != nil {
		return fmt.Errorf("create a bucket: %w", err)
	}
	for i := range 60 {
		if _, err := kv.PutString(ctx, "key."+strconv.Itoa(i%20), strconv.Itoa(i)); err != nil {
			return err
		}
	}
	return errors.Join(kv.Delete(ctx, "key.3"), kv.Purge(ctx, "key.4"))
}

// view holds what clients see of the streams, the consumers and the key-value bucket that the
// function furnish created.
type view map[string]string

func look(ctx context.Context, url string) (view, error) {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	v := view{}
	for _, name := range []string{"WORK", "INTEREST", "AGING", "KV_CFG"} {
		s, err := js.Stream(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("stream %s: %w", name, err)
		}
		info := s.CachedInfo()
		info.State.Consumers = 0 // ignore the number of consumers, because it includes the rig's own temporary consumers, which expire
		cfg := info.Config
		cfg.Metadata = nil
		if err := v.add(name, struct {
			Created time.Time
			Config  jetstream.StreamConfig
			State   jetstream.StreamState
		}{info.Created, cfg, info.State}); err != nil {
			return nil, err
		}
		for seq := info.State.FirstSeq; seq <= info.State.LastSeq; seq++ {
			m, err := s.GetMsg(ctx, seq)
			if errors.Is(err, jetstream.ErrMsgNotFound) {
				continue
			}
			if err != nil {
				return nil, fmt.Errorf("message %d of %s: %w", seq, name, err)
			}
			v[fmt.Sprint(name, " ", seq)] = fmt.Sprintf("%x %v", rig.SumOf(m.Subject, m.Header, m.Data), m.Time)
		}
		c, err := s.Consumer(ctx, "HALFWAY")
		if errors.Is(err, jetstream.ErrConsumerNotFound) && name == "KV_CFG" {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("consumer of %s: %w", name, err)
		}
		// A message that was delivered to a consumer and not acknowledged may be delivered again
		// after the upgrade.
		ci := c.CachedInfo()
		v[name+" consumer"] = fmt.Sprint("acknowledged up to ", ci.AckFloor.Stream, ", ", ci.NumPending+uint64(ci.NumAckPending), " to go")
	}
	return v, nil
}

func (v view) add(key string, what any) error {
	b, err := json.Marshal(what)
	v[key] = string(b)
	return err
}

// same returns an error that lists the first differences between two views, or nil.
func (v view) same(now view) error {
	var diffs []string
	for key, was := range v {
		if is := now[key]; is != was {
			diffs = append(diffs, fmt.Sprintf("%s was %s\n\tand is %s", key, was, is))
		}
	}
	for key := range now {
		if _, ok := v[key]; !ok {
			diffs = append(diffs, key+" is new")
		}
	}
	if len(diffs) == 0 {
		return nil
	}
	slices.Sort(diffs)
	return fmt.Errorf("%d differences after the change, such as:\n%s", len(diffs), diffs[0])
}
