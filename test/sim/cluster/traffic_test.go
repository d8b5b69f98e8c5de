package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/wire"
)

// job is an action that one client repeats. It is normal for the action to fail during faults.
type job struct {
	every time.Duration
	do    func(*client) error
}

// createStreams creates the streams, and defines the jobs that clients run on them.
func (w *world) createStreams() {
	const ms = time.Millisecond
	log := w.newLedger("LOG", object{"num_replicas": len(w.machines)})
	queue := w.newLedger("QUEUE", object{"retention": "workqueue"})
	ring := w.newLedger("RING", object{"max_msgs": 40})
	aged := w.newLedger("AGED", object{"storage": "memory", "max_msgs_per_subject": 3, "max_age": 3000 * ms, "duplicate_window": 1000 * ms})
	scaled := w.newLedger("SCALED", object{"num_replicas": w.fewestReplicas})
	w.newLedger("MIXED", object{"retention": "interest", "allow_msg_ttl": true, "allow_rollup_hdrs": true}).expires = true
	log.durable, queue.durable, scaled.durable, ring.maxMsgs, aged.expires = true, true, true, 40, true
	w.jobs = []job{
		{100 * ms, log.publish},
		{700 * ms, ring.remove},
		{150 * ms, w.keys.operate},
		{150 * ms, w.keys.operate},
		{150 * ms, w.keys.operate},
		{400 * ms, func(c *client) error { return w.ledgers[c.IntN(len(w.ledgers))].inspect(c) }},
		{100 * ms, meddle},
		{1500 * ms, scaled.scale},
		{3000 * ms, w.stepDown},
		{2000 * ms, w.churn},
	}
	create := func(subject string, body object) {
		w.await("creation", func(c *client) error { return c.call(subject, body, nil) })
	}
	create("STREAM.CREATE."+bucket, streamConfig(bucket, nil))
	for _, l := range w.ledgers {
		create("STREAM.CREATE."+l.name, l.config)
		w.jobs = append(w.jobs, job{300 * ms, l.publish})
		if l.durable {
			config := object{"durable_name": "C", "ack_policy": "explicit", "ack_wait": 3000 * ms}
			create("CONSUMER.CREATE."+l.name+".C", object{"stream_name": l.name, "config": config})
			w.jobs = append(w.jobs, job{100 * ms, l.consume})
		}
	}
}

// startTraffic runs all jobs until stop is called.
func (w *world) startTraffic() (stop func()) {
	var clients sync.WaitGroup
	w.busy.Store(true)
	done := make(chan struct{})
	for _, j := range w.jobs {
		c := w.newClient()
		if j.every < time.Second {
			j.every *= time.Duration([]int{3, 1, 8, 8, 3, 8, 8}[w.seed%7]) // some seeds have light traffic, which leaves more processor time for the faults
		}
		clients.Go(func() {
			defer c.close()
			for {
				select {
				case <-done:
					return
				case <-time.After(time.Duration(c.Int64N(2 * int64(j.every)))):
					j.do(c)
				}
			}
		})
	}
	return sync.OnceFunc(func() {
		w.busy.Store(false)
		close(done)
		clients.Wait()
	})
}

func (l *ledger) scale(c *client) error {
	w, config := l.w, maps.Clone(l.config)
	config["num_replicas"] = w.fewestReplicas + c.IntN(len(w.machines)-w.fewestReplicas+1)
	err := c.call("STREAM.UPDATE."+l.name, config, nil)
	w.logf("client: scale %s to %d: %v", l.name, config["num_replicas"], err)
	return err
}

// meddle changes the stream MIXED and its consumers in many ways. The only check of the outcome is
// that all replicas have the same hash.
func meddle(c *client) error {
	name, short := fmt.Sprint("M", c.IntN(3)), time.Duration(1+c.IntN(3))*time.Second
	subject := fmt.Sprint("MIXED.", c.IntN(5))
	switch c.IntN(16) {
	case 0, 1, 2, 3:
		config := object{
			"durable_name": name, "ack_policy": map[bool]string{false: "explicit", true: "all"}[name == "M1"], "mem_storage": name == "M2",
			"filter_subject": []string{"", subject}[c.IntN(2)], "ack_wait": short / 4, "max_deliver": 2 + c.IntN(2), "inactive_threshold": 3 * short,
		}
		return c.call("CONSUMER.CREATE.MIXED."+name, object{"stream_name": "MIXED", "config": config}, nil)
	case 4:
		return c.call("CONSUMER.DELETE.MIXED."+name, nil, nil)
	case 5:
		return c.call("STREAM.PURGE.MIXED", object{"filter": subject, "keep": c.IntN(3)}, nil)
	case 6:
		return c.call("STREAM.UPDATE.MIXED", streamConfig("MIXED", object{
			"retention": []string{"interest", "limits"}[c.IntN(2)], "max_msgs_per_subject": 1 << c.IntN(6), "allow_msg_ttl": true, "allow_rollup_hdrs": true,
			"compression": map[bool]string{false: "s2", true: "none"}[name == "M0"],
		}), nil)
	case 7, 8:
		header := [][]string{{"Nats-TTL", short.String()}, {"Nats-Rollup", "sub"}}[c.IntN(2)]
		return c.send(message{subject: subject, header: wire.AppendHeader(nil, header...), data: payload(uint64(c.w.tick()))})
	}
	var acks []message
	for _, m := range c.fetch("MIXED", name) {
		acks = append(acks, message{subject: m.reply, data: []byte([]string{"+ACK", "+ACK", "-NAK", "+TERM", "+WPI"}[c.IntN(5)])})
	}
	return c.send(acks...)
}

func (w *world) stepDown(c *client) error {
	name := w.streams()[c.IntN(len(w.streams()))]
	err := c.call("STREAM.LEADER.STEPDOWN."+name, nil, nil)
	w.logf("client: step down %s: %v", name, err)
	return err
}

// streams names the streams that no client deletes.
func (w *world) streams() []string {
	names := []string{bucket}
	for _, l := range w.ledgers {
		names = append(names, l.name)
	}
	return names
}

// churn deletes a temporary stream, or creates one. It never repeats a request, so that no
// duplicate can arrive late and undo a later one.
func (w *world) churn(c *client) error {
	name, verb := fmt.Sprint("TEMP", w.tick()), "CREATE"
	body := streamConfig(name, nil)
	for other, exists := range w.temporary {
		if exists {
			name, verb, body = other, "DELETE", nil
		}
	}
	delete(w.temporary, name)
	err := c.call("STREAM."+verb+"."+name, body, nil)
	if err == nil {
		w.temporary[name] = verb == "CREATE"
	}
	w.logf("client: %s %s: %v", verb, name, err)
	return err
}

// check waits until the healed cluster works, and compares it with what clients have observed.
func (w *world) check() {
	var sum counts
	for _, l := range w.ledgers {
		w.await("publishing to "+l.name, l.publish)
	}
	var list struct{ Streams []string }
	w.await("the list of streams", func(c *client) error { return c.call("STREAM.NAMES", nil, &list) })
	want := maps.Clone(w.temporary)
	for _, name := range w.streams() {
		want[name] = true
	}
	for name, exists := range want {
		if slices.Contains(list.Streams, name) != exists {
			w.violate("stream %s should exist: %t; the streams are %v", name, exists, list.Streams)
		}
	}
	for _, l := range w.ledgers {
		if l.durable {
			w.await("the consumer of "+l.name, l.drain)
		}
	}
	w.await("equal replicas of the meta group", func(*client) error { return w.compare("", len(w.machines)) })
	for _, name := range list.Streams {
		w.await("equal replicas of "+name, func(c *client) error {
			var info api.StreamInfo
			if err := c.call("STREAM.INFO."+name, nil, &info); errors.Is(err, api.ErrStreamNotFound) && !want[name] {
				return nil // the stream is rightly gone: a deletion that got no response has taken effect
			} else if err != nil {
				return err
			}
			return w.compare(name, info.Config.Replicas)
		})
	}
	for _, l := range w.ledgers {
		l.audit(w.read(l.name), &sum)
	}
	w.keys.audit(w.read(bucket), &sum)
	w.audited = sum
}

func (w *world) read(name string) (stored map[uint64][]byte) {
	w.await("reading "+name, func(c *client) (err error) {
		stored, err = c.readStream(name)
		return err
	})
	return stored
}
