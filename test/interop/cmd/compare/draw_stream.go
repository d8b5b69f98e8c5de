package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const second = int64(time.Second)

// create adds a step that creates the stream with random settings.
func (a *author) create() {
	c := object{"storage": one(a, "file", "memory"), "allow_direct": true}
	a.stream = c
	if a.about("restart") {
		c["storage"] = "file"
	}
	switch {
	case a.about("interest"):
		c["retention"] = "interest"
	case a.about("work"):
		c["retention"] = "workqueue"
	}
	if a.about("consume") {
		a.maybe(c, 20, "max_msgs_per_subject", 1, 2)
		a.maybe(c, 15, "max_msgs", 4, 5, 6, 7)
		a.add("stream", c)
		return
	}
	if a.about("consumer-values", "flow-values", "requests") {
		c["retention"] = one(a, "limits", "limits", "interest", "workqueue")
		a.maybe(c, 30, "consumer_limits", object{"max_ack_pending": one(a, 0, 5, 100), "inactive_threshold": one(a, 0, 60*second, 200*second)})
		a.maybe(c, 20, "max_consumers", 1, 2)
		a.add("stream", c)
		return
	}
	a.limits(c)
	a.maybe(c, 60, "allow_rollup_hdrs", true)
	a.maybe(c, 10, "deny_delete", true)
	if c["allow_rollup_hdrs"] == nil {
		a.maybe(c, 20, "deny_purge", true)
	}
	a.maybe(c, 10, "first_seq", 1, 5, 100)
	a.maybe(c, 15, "compression", "s2")
	if a.about("lifetime") {
		a.lifetimes(c)
	}
	if a.about("batch") {
		a.maybe(c, 95, "allow_atomic", true)
	}
	if a.about("transform") {
		a.transform(c)
	}
	if a.about("republish") {
		a.republish(c)
	}
	a.add("stream", c)
	if a.about("republish") && a.chance(50) {
		a.add("stream", object{"name": "T", "subjects": []string{"again.>"}, "allow_rollup_hdrs": true})
	}
	if a.about("interest") && a.chance(80) {
		a.add("consumer", object{"name": "c0", "filter_subject": one(a, "s.a.*", "s.>", "s.c")})
	}
}

// limits sets random limits in the stream configuration c.
func (a *author) limits(c object) {
	for _, k := range []string{"max_msgs", "max_msgs_per_subject", "max_bytes", "max_msg_size", "discard", "discard_new_per_subject"} {
		delete(c, k)
	}
	a.maybe(c, 30, "max_msgs", 2, 3, 5, 8)
	a.maybe(c, 35, "max_msgs_per_subject", 1, 1, 2, 3)
	if c["storage"] == "file" {
		a.maybe(c, 25, "max_bytes", 100, 200, 400, 800)
	}
	a.maybe(c, 15, "max_msg_size", 10, 100)
	a.maybe(c, 40, "discard", "new")
	if c["discard"] == "new" && c["max_msgs_per_subject"] != nil {
		a.maybe(c, 50, "discard_new_per_subject", true)
	}
}

// lifetimes sets random message lifetimes in the stream configuration c.
func (a *author) lifetimes(c object) {
	a.maybe(c, 80, "allow_msg_ttl", true)
	a.maybe(c, 30, "subject_delete_marker_ttl", second)
	a.maybe(c, 30, "max_age", second, 2*second)
	if c["max_age"] != nil {
		c["duplicate_window"] = second
	}
}

func (a *author) transform(c object) {
	a.maybe(c, 80, "subject_transform", object{"src": "s.a.*", "dest": "t.$1"}, object{"src": "s.>", "dest": "u.>"},
		object{"src": "s.*.*", "dest": "s.$2.$1"}, object{"src": "s.c", "dest": "s.a.1"})
}

func (a *author) republish(c object) {
	a.maybe(c, 90, "republish", object{"src": "s.>", "dest": "again.>"}, object{"src": "s.a.*", "dest": "again.$1"},
		object{"src": ">", "dest": "again.>", "headers_only": true}, object{"dest": "again.>"})
}

// edit adds a step that changes one setting of the stream.
func (a *author) edit() {
	c := without(a.stream)
	switch a.IntN(7) {
	case 0, 1:
		a.limits(c)
	case 2:
		c["deny_purge"], c["deny_delete"] = a.chance(50), a.chance(50)
	case 3:
		c["allow_rollup_hdrs"] = a.chance(50)
		a.maybe(c, 20, "sealed", true)
	case 4:
		c["duplicate_window"] = one(a, 60*second, 3600*second)
	case 5:
		c["subjects"] = one(a, []string{"s.a.*", "s.c"}, []string{"s.>", "v"}, []string{"s.>"})
	case 6:
		switch {
		case a.about("lifetime"):
			delete(c, "max_age")
			a.lifetimes(c)
		case a.about("transform"):
			delete(c, "subject_transform")
			a.transform(c)
		case a.about("republish"):
			delete(c, "republish")
			a.republish(c)
		}
	}
	a.stream = c
	a.add("edit", c)
}

// limit adds a step that changes the limits or the retention policy of a stream that has consumers.
func (a *author) limit() {
	c := without(a.stream)
	switch a.IntN(3) {
	case 0:
		c["max_msgs"] = one(a, 2, 5, 100)
	case 1:
		c["max_msgs_per_subject"] = one(a, 1, 2, 50)
	case 2:
		c["retention"] = one(a, "limits", "interest", "workqueue")
	}
	a.stream = c
	a.add("edit", c)
}

func (a *author) purge() {
	q := object{}
	a.maybe(q, 50, "filter", "s.a.*", "s.*.1", "s.a.1", "s.c", "s.>", "s.b.>", ">", "x")
	switch a.IntN(3) {
	case 0:
		q["seq"] = a.IntN(a.published + 3)
	case 1:
		q["keep"] = a.IntN(4)
	}
	if a.about("values") && a.chance(20) {
		q["seq"], q["keep"] = 2, 1
	}
	a.add("purge", q)
}

func (a *author) delete() {
	q := object{"seq": a.IntN(a.published + 2)}
	a.maybe(q, 20, "no_erase", true)
	a.add("delete", q)
}

// get adds a step that requests stored messages, which may not exist.
func (a *author) get() {
	q := object{}
	patterns := []any{"s.a.1", "s.a.*", "s.>", "s.c", ">", "s.*.1", "t", ""}
	at := func() any { return fmt.Sprintf("@time %d %d", 1+a.IntN(a.published+1), a.IntN(3)-1) }
	a.maybe(q, 40, "seq", 0, 1, 2, 5, a.published, a.published+1)
	a.maybe(q, 20, "last_by_subj", patterns...)
	a.maybe(q, 35, "next_by_subj", patterns...)
	a.maybe(q, 12, "start_time", at())
	if a.chance(25) {
		a.add("get", q)
		return
	}
	a.maybe(q, 40, "batch", 1, 2, 5, 100, 0)
	a.maybe(q, 20, "max_bytes", 10, 100, 200, 1000)
	a.maybe(q, 30, "multi_last", []string{"s.a.1"}, []string{"s.>"}, []string{"s.a.*", "s.c"}, []string{"t"}, []string{}, []string{"s.a.1", "s.a.*"})
	a.maybe(q, 20, "up_to_seq", 0, 1, 5, a.published, a.published+5)
	a.maybe(q, 12, "up_to_time", at())
	if q["batch"] == nil && q["multi_last"] == nil {
		a.maybe(q, 10, "no_hdr", true)
	}
	args := object{"body": q}
	if a.chance(16) {
		args["of"] = one(a, subjects...)
		if a.chance(50) {
			delete(args, "body")
		}
	}
	a.add("direct", args)
}

// header returns random header lines that the server acts on.
func (a *author) header() []string {
	var lines []string
	line := func(percent int, name string, values ...string) {
		has := slices.ContainsFunc(lines, func(l string) bool { return strings.HasPrefix(l, name+": ") })
		if a.chance(percent) && (!has || a.about("twice")) {
			lines = append(lines, name+": "+one(a, values...))
		}
	}
	if a.about("values") && a.chance(50) {
		return []string{one(a, oddHeaders...)}
	}
	rounds := 1
	if a.about("twice") {
		rounds = 2
	}
	for range rounds {
		line(25, "Nats-Msg-Id", "a", "b", "c", "d", "e", "f")
		line(8, "Nats-Expected-Last-Msg-Id", "a", "b", "c", "d")
		line(4, "Nats-Expected-Stream", "S", "X")
		line(12, "Nats-Expected-Last-Sequence", "@last", "@last", "@last-1", "0", "1", "x")
		line(15, "Nats-Expected-Last-Subject-Sequence", "@subject", "@subject", "0", "@last")
		line(5, "Nats-Expected-Last-Subject-Sequence-Subject", "s.c", "s.a.1", "s.a.*", "s.>", "z")
		line(15, "Nats-Rollup", "sub", "sub", "all", "All", "x")
		line(10, "X", "y")
		if a.about("lifetime") {
			line(40, "Nats-TTL", "1s", "1", "2s", "never", "60s", "1.7s")
		}
	}
	return lines
}

// oddHeaders lists headers that clients may send by mistake, or for another server version.
var oddHeaders = []string{
	"Nats-Msg-Id: ", "Nats-Msg-Id: a b", "Nats-Msg-Id:  a", "nats-msg-id: a",
	"Nats-Expected-Last-Sequence: -1", "Nats-Expected-Last-Sequence: ", "Nats-Expected-Last-Sequence: 01",
	"Nats-Expected-Last-Sequence: +1", "Nats-Expected-Last-Sequence: 99999999999999999999", "Nats-Expected-Last-Sequence: @last+1",
	"Nats-Expected-Last-Sequence: 18446744073709551615", "Nats-Expected-Last-Sequence: 9223372036854775808",
	"Nats-Expected-Last-Subject-Sequence: 18446744073709551615", "Nats-Expected-Last-Subject-Sequence: -1",
	"Nats-Expected-Last-Subject-Sequence: x", "Nats-Expected-Last-Subject-Sequence: ",
	"Nats-Expected-Last-Msg-Id: ", "Nats-Expected-Stream: ", "Nats-Expected-Stream: s",
	"Nats-Rollup: ", "Nats-Rollup: sub ", "Nats-Rollup: SUB", "Nats-Rollup: All",
	"Nats-TTL: ", "Nats-TTL: -1", "Nats-TTL: 500ms", "Nats-TTL: x", "Nats-TTL: 1h", "Nats-TTL: NEVER", "Nats-TTL: -1s", "Nats-TTL: 1.5",
	"Nats-TTL: +5", "Nats-TTL: 9000000h", "Nats-TTL: 0.5s",
	"Nats-Incr: 1", "Nats-Incr: x", "Nats-Incr: ", "Nats-Counter-Sources: x",
	"Nats-Schedule: @at 2030-01-01T00:00:00Z", "Nats-Schedule: x", "Nats-Schedule: ", "Nats-Schedule-TTL: x",
	"Nats-Schedule-Target: x", "Nats-Schedule-Next: purge", "Nats-Scheduler: s.c",
	"Nats-Stream-Source: x", "Nats-Stream-Source: ", "Nats-Stream: S", "Nats-Sequence: 9", "Nats-Last-Sequence: 3", "Nats-Num-Pending: 7",
	"Nats-Batch-Id: q", "Nats-Batch-Id: ", "Nats-Batch-Sequence: 1", "Nats-Batch-Commit: 1",
	"Nats-Required-Api-Level: 1", "Nats-Required-Api-Level: 99", "Nats-Marker-Reason: MaxAge", "KV-Operation: PURGE", "Status: 503",
}

func (a *author) size() int { return one(a, 0, 1, 5, 10, 60, 120) }

func (a *author) publish() {
	m := object{"to": []string{one(a, subjects...)}, "size": a.size()}
	if h := a.header(); len(h) > 0 {
		m["header"] = h
	}
	a.add("publish", m)
	a.published++
}

// batch adds a step that publishes a random atomic batch. If the theme interleaves batches, the
// step may publish only a part of one.
func (a *author) batch() {
	n := 1 + a.IntN(4)
	messages := make([]object, n)
	for i := range messages {
		messages[i] = object{"to": one(a, subjects...), "size": a.size()}
		// Leave most messages without a random header. Otherwise the servers would refuse most
		// batches.
		if h := a.header(); len(h) > 0 && a.chance(33) {
			messages[i]["header"] = h
		}
	}
	a.published += n
	if !a.about("mixed") {
		a.batches++
		a.add("batch", object{"id": fmt.Sprint("b", a.batches), "messages": messages, "commit": one(a, "1", "1", "1", "1", "1", "eob", "x")})
		return
	}
	id := a.IntN(3)
	from := a.open[id] + 1
	if a.chance(8) {
		from = 1 + a.IntN(4)
	}
	b := object{"id": fmt.Sprint("b", id), "from": from, "messages": messages}
	a.open[id] = from + n - 1
	if a.chance(40) {
		b["commit"] = "1"
		a.open[id] = 0
	}
	a.add("batch", b)
}
