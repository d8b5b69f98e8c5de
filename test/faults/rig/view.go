//go:build linux

package rig

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Furnished lists the streams that [Furnish] creates.
var Furnished = []string{"WORK", "INTEREST", "AGING", "KV_CFG"}

// ByClient is the description of a stream whose settings and consumers belong to a [View]. A program may
// change those of its own streams.
const ByClient = "made by a client"

// Century is an age that no stored message reaches in a test.
const Century = 100 * 365 * 24 * time.Hour

// WithJetStream calls fn with a client of the server at url.
func WithJetStream(url string, fn func(jetstream.JetStream) error) error {
	return on(url, func(nc *nats.Conn) error {
		js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(Patience))
		if err != nil {
			return err
		}
		return fn(js)
	})
}

// Furnish creates data that must survive an upgrade unchanged: several kinds of streams,
// consumers with work in progress, and a key-value bucket.
func Furnish(ctx context.Context, url string, replicas int) error {
	return WithJetStream(url, func(js jetstream.JetStream) error {
		for _, cfg := range []jetstream.StreamConfig{
			{Name: "WORK", Retention: jetstream.WorkQueuePolicy},
			{Name: "INTEREST", Retention: jetstream.InterestPolicy},
			{Name: "AGING", MaxAge: Century, MaxMsgsPerSubject: 3, AllowMsgTTL: true, AllowDirect: true},
		} {
			cfg.Description, cfg.Replicas = ByClient, replicas
			if err := furnishStream(ctx, js, cfg); err != nil {
				return fmt.Errorf("furnish %s: %w", cfg.Name, err)
			}
		}
		return furnishBucket(ctx, js, replicas)
	})
}

// furnishStream stores 100 messages. A consumer takes 20 of them, and acknowledges two in three.
func furnishStream(ctx context.Context, js jetstream.JetStream, cfg jetstream.StreamConfig) error {
	prefix := strings.ToLower(cfg.Name) + "."
	cfg.Subjects = []string{prefix + "*"}
	s, err := js.CreateStream(ctx, cfg)
	if err != nil {
		return err
	}
	c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "HALFWAY", AckPolicy: jetstream.AckExplicitPolicy, AckWait: time.Hour})
	if err != nil {
		return err
	}
	for i := range 100 {
		if _, err := js.Publish(ctx, prefix+strconv.Itoa(i%10), []byte(strconv.Itoa(i)), jetstream.WithMsgID(cfg.Name+strconv.Itoa(i))); err != nil {
			return err
		}
	}
	batch, err := c.Fetch(20)
	if err != nil {
		return err
	}
	n := 0
	for m := range batch.Messages() {
		n++
		if n%3 == 0 {
			continue
		}
		if err := m.DoubleAck(ctx); err != nil {
			return err
		}
	}
	if n != 20 {
		return errors.Join(fmt.Errorf("its consumer got %d of 20 messages", n), batch.Error())
	}
	return batch.Error()
}

func furnishBucket(ctx context.Context, js jetstream.JetStream, replicas int) error {
	kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "CFG", Description: ByClient, History: 5, LimitMarkerTTL: time.Hour, Replicas: replicas})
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

// View is what clients see of some streams. It has lines of text for each stream, so it can be stored.
type View map[string][]string

// Look returns the view of the named streams.
func Look(ctx context.Context, url string, streams ...string) (View, error) {
	v := View{}
	return v, WithJetStream(url, func(js jetstream.JetStream) error {
		for _, name := range streams {
			s, err := js.Stream(ctx, name)
			if err == nil {
				v[name], err = describe(ctx, s)
			}
			if err != nil {
				return fmt.Errorf("look at stream %s: %w", name, err)
			}
		}
		return nil
	})
}

func describe(ctx context.Context, s jetstream.Stream) ([]string, error) {
	info := s.CachedInfo()
	st, cfg := &info.State, &info.Config
	lines := []string{fmt.Sprintf("created %d, %d messages from %d to %d", info.Created.UnixNano(), st.Msgs, st.FirstSeq, st.LastSeq)}
	for seq := max(st.FirstSeq, 1); seq <= st.LastSeq; seq++ {
		m, err := s.GetMsg(ctx, seq)
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("message %d: %w", seq, err)
		}
		for _, name := range []string{jetstream.StreamHeader, jetstream.SubjectHeader, jetstream.SequenceHeader, jetstream.TimeStampHeaer} {
			delete(m.Header, name) // a direct get adds these
		}
		lines = append(lines, fmt.Sprintf("%d at %d: %s %v %q", seq, m.Time.UnixNano(), m.Subject, m.Header, m.Data))
	}
	if cfg.Description != ByClient {
		return lines, nil
	}
	lines = append(lines,
		fmt.Sprint("settings: ", cfg.Subjects, cfg.Retention, cfg.Discard, cfg.Compression, cfg.Replicas, cfg.Duplicates, cfg.Mirror != nil),
		fmt.Sprint("limits: ", cfg.MaxAge, cfg.MaxMsgs, cfg.MaxBytes, cfg.MaxMsgsPerSubject),
		fmt.Sprint("allows: ", cfg.AllowDirect, cfg.AllowRollup, cfg.AllowMsgTTL, cfg.AllowMsgCounter),
	)
	c, err := s.Consumer(ctx, "HALFWAY")
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		return lines, nil
	}
	if err != nil {
		return nil, err
	}
	// A message that was delivered and not acknowledged may be delivered again after a restart.
	ci := c.CachedInfo()
	toGo := ci.NumPending + uint64(ci.NumAckPending)
	return append(lines, fmt.Sprint("consumer: acknowledged up to ", ci.AckFloor.Stream, ", ", toGo, " to go")), nil
}

// Check returns an error unless the server at url shows the same view. It waits until all streams answer.
func (v View) Check(ctx context.Context, url string) error {
	streams := slices.Sorted(maps.Keys(v))
	var now View
	err := Retry(ctx, func(ctx context.Context) (err error) {
		now, err = Look(ctx, url, streams...)
		return err
	})
	if err != nil {
		return err
	}
	for _, name := range streams {
		was, is := v[name], now[name]
		for i := range max(len(was), len(is)) {
			if lineAt(was, i) != lineAt(is, i) {
				return fmt.Errorf("stream %s has changed:\n was %s\n now %s", name, lineAt(was, i), lineAt(is, i))
			}
		}
	}
	return nil
}

func lineAt(lines []string, i int) string {
	if i >= len(lines) {
		return "nothing more"
	}
	return lines[i]
}
