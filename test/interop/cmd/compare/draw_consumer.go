package main

import (
	"fmt"
)

var filters = []any{"s.a.*", "s.*.1", "s.a.1", "s.c", "s.>", "s.b.>"}

// feed adds steps that publish a few messages for the consumers. Each publish is a separate step.
// So a message has been delivered before the next one can replace it or change the number of
// pending messages.
func (a *author) feed() {
	n, size := 1+a.IntN(4), one(a, 1, 10, 100)
	for range n {
		a.add("publish", object{"to": []string{one(a, subjects...)}, "size": size})
	}
	a.published += n
	a.extra += n - 1
}

// some returns the name of a random consumer that should exist.
func (a *author) some() (name string, ok bool) {
	names := sortedKeys(a.consumers)
	if len(names) == 0 {
		return "", false
	}
	return one(a, names...), true
}

func pushes(c object) bool { return c["deliver_subject"] != nil }

// consumer adds a step that creates a consumer, unless there are three already.
func (a *author) consumer() {
	name := fmt.Sprint("c", a.IntN(3))
	if a.consumers[name] != nil {
		return
	}
	c := object{"name": name, "ack_policy": one(a, "explicit", "explicit", "explicit", "all", "none")}
	if a.stream["max_msgs"] != nil || a.stream["max_msgs_per_subject"] != nil {
		// Avoid the ack policy "all" if the stream has message limits. With that policy,
		// nats-server treats the removal of a message as acknowledging all messages before it.
		c["ack_policy"] = one(a, "explicit", "explicit", "explicit", "none")
	}
	if a.about("work") {
		c["ack_policy"] = "explicit"
	} else {
		a.start(c)
	}
	if c["filter_subject"] == nil {
		a.maybe(c, 40, "filter_subject", filters...)
		if c["filter_subject"] == nil {
			a.maybe(c, 30, "filter_subjects", []string{"s.a.1", "s.b.>"}, []string{"s.a.*", "s.b.1"}, []string{"s.c", "s.b.2"})
		}
	}
	a.maybe(c, 33, "max_deliver", 1, 2, 3)
	if c["ack_policy"] != "none" {
		a.maybe(c, 33, "max_ack_pending", 1, 2, 3, 5)
	}
	a.maybe(c, 10, "headers_only", true)
	if a.about("push") && a.chance(50) {
		c["deliver_subject"] = "push." + name
		if a.chance(33) {
			c["flow_control"], c["idle_heartbeat"] = true, 5*second
		}
		if a.chance(66) {
			a.add("subscribe", object{"name": name})
		}
	} else {
		a.maybe(c, 10, "max_waiting", 1, 2)
		a.maybe(c, 10, "max_batch", 1, 2)
		if a.about("priority") {
			c["priority_groups"], c["priority_policy"] = []string{"g"}, one(a, "overflow", "prioritized", "pinned_client")
		}
	}
	a.consumers[name] = c
	a.add("consumer", c)
}

// start chooses at random where the consumer begins in the stream.
func (a *author) start(c object) {
	switch a.IntN(9) {
	case 0:
		c["deliver_policy"] = "last"
	case 1:
		c["deliver_policy"] = "new"
	case 2, 3:
		// Use the deliver policy last_per_subject only if no messages get removed and the server is
		// not restarted. Either event changes nats-server's pending count for such a consumer.
		if a.published > 0 && !a.about("interest", "restart", "limits", "priority", "reset") && a.stream["max_msgs"] == nil && a.stream["max_msgs_per_subject"] == nil {
			c["deliver_policy"], c["filter_subject"] = "last_per_subject", one(a, "s.>", "s.a.*")
		}
	case 4:
		c["deliver_policy"], c["opt_start_seq"] = "by_start_sequence", 1+a.IntN(a.published+1)
	case 5:
		if a.published > 0 {
			c["deliver_policy"] = "by_start_time"
			c["opt_start_time"] = fmt.Sprintf("@time %d %d", 1+a.IntN(a.published), a.IntN(3)-1)
		}
	}
}

// fetch adds a step that pulls messages from a pull consumer. For a push consumer, the step
// subscribes or unsubscribes instead.
func (a *author) fetch() {
	name, ok := a.some()
	if !ok {
		return
	}
	c := a.consumers[name]
	if pushes(c) {
		a.add(one(a, "subscribe", "subscribe", "subscribe", "unsubscribe"), object{"name": name})
		return
	}
	q := object{"name": name, "batch": 1 + a.IntN(5)}
	switch a.IntN(4) {
	case 0:
		q["no_wait"] = true
	case 1:
		q["expires"] = 60 * second / 1000
	case 2:
		q["expires"] = 60 * second
	case 3:
		q["no_wait"], q["expires"] = true, 60*second/1000
	}
	if c["max_ack_pending"] != nil && q["expires"] == nil {
		delete(q, "no_wait") // without an expiry, a no_wait request would never end if it got one message and then max_ack_pending blocked further ones
	}
	a.maybe(q, 16, "max_bytes", 50, 150, 300, 1000)
	if a.about("priority") && a.chance(88) {
		q["group"] = "g"
		switch c["priority_policy"] {
		case "overflow":
			a.maybe(q, 50, "min_pending", 1, 2, 3, 4)
			a.maybe(q, 33, "min_ack_pending", 1, 2, 3)
		case "prioritized":
			q["priority"] = a.IntN(4)
		case "pinned_client":
			a.maybe(q, 50, "id", "@pin "+name)
		}
	}
	a.add("pull", q)
}

func (a *author) acknowledge() {
	name, ok := a.some()
	if !ok || a.consumers[name]["ack_policy"] == "none" {
		return
	}
	say := []string{"", "+ACK", "+ACK", "+ACK", "-NAK {\"delay\":60000000000}", "+WPI", "+TERM"}
	if !a.about("restart") {
		say = append(say, "-NAK", "-NAK", "+TERM why", "+NXT")
		if a.consumers[name]["max_ack_pending"] == nil { // with max_ack_pending, a no_wait request may never end
			say = append(say, "+NXT {\"batch\":2,\"no_wait\":true}")
		}
	}
	a.add("ack", object{"name": name, "delivery": a.IntN(30), "say": one(a, say...)})
}

// editConsumer adds a step that changes one setting of a consumer.
func (a *author) editConsumer() {
	name, ok := a.some()
	if !ok {
		return
	}
	c := without(a.consumers[name])
	switch a.IntN(4) {
	case 0:
		if !a.about("filter") {
			return
		}
		delete(c, "filter_subjects")
		c["filter_subject"] = one(a, filters...)
	case 1:
		c["max_ack_pending"] = one(a, 1, 2, 10)
	case 2:
		c["max_deliver"] = one(a, 1, 2, 3, -1)
	case 3:
		c["headers_only"] = a.chance(50)
	}
	a.consumers[name] = c
	a.add("consumer", c)
}

// thin adds a step that removes messages from the stream that the consumers read.
func (a *author) thin() {
	for _, c := range a.consumers {
		if c["ack_policy"] == "all" || c["deliver_policy"] == "last_per_subject" {
			return // skip the removal, because it would change the state of such a consumer in nats-server; see the methods consumer and start
		}
	}
	if a.chance(50) {
		a.add("delete", object{"seq": 1 + a.IntN(a.published+1)})
		return
	}
	q := object{}
	switch a.IntN(4) {
	case 0:
		q["filter"] = one(a, filters...)
	case 1:
		q["seq"] = 1 + a.IntN(a.published+1)
	case 2:
		q["keep"] = 1 + a.IntN(3)
	}
	a.add("purge", q)
}

func (a *author) removeConsumer() {
	if name, ok := a.some(); ok {
		a.add("remove", object{"name": name})
		delete(a.consumers, name)
	}
}

func (a *author) pause() {
	if name, ok := a.some(); ok {
		q := object{"name": name}
		a.maybe(q, 66, "for", "60s", "-1s")
		a.add("pause", q)
	}
}

func (a *author) reset() {
	if name, ok := a.some(); ok {
		q := object{"name": name}
		a.maybe(q, 80, "seq", a.IntN(a.published+2))
		a.add("reset", q)
	}
}

func (a *author) unpin() {
	if name, ok := a.some(); ok {
		a.add("unpin", object{"name": name})
	}
}
