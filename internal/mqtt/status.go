package mqtt

import (
	"strconv"
	"time"

	"petiole/internal/nats/topic"
)

// This file answers subscriptions to $SYS/broker/, which dashboards for MQTT brokers expect. The
// messages go straight to the subscriber. They are never routed or stored, so the subscription hears
// none of the system account's events, and NATS clients cannot forge them. Only the states of bridges come
// from retained messages.

// statusEvery is the time between two updates for a subscriber.
const statusEvery = 10 * time.Second

// status holds the values of one account at one time. It does not change.
type status struct {
	taken  time.Time
	values []statusValue
}

type statusValue struct{ subject, text string }

// currentStatus returns the account's values. All subscribers within a second share them, because
// counting visits each connection.
func (c *conn) currentStatus() *status {
	if known := c.acc.status.Load(); known != nil && time.Since(known.taken) < time.Second {
		return known
	}
	stat := c.acc.Stat()
	number := func(n uint64) string { return strconv.FormatUint(n, 10) }
	st := &status{time.Now(), []statusValue{
		{"$SYS.broker.version", c.opts.Version},
		{"$SYS.broker.uptime", number(uint64(time.Since(c.srv.started)/time.Second)) + " seconds"},
		{"$SYS.broker.clients.connected", number(uint64(c.acc.conns.Load()))},
		{"$SYS.broker.messages.received", number(stat.Received.Msgs)},
		{"$SYS.broker.messages.sent", number(stat.Sent.Msgs)},
		{"$SYS.broker.publish.messages.received", number(stat.Received.Msgs)},
		{"$SYS.broker.publish.messages.sent", number(stat.Sent.Msgs)},
		{"$SYS.broker.publish.bytes.received", number(stat.Received.Bytes)},
		{"$SYS.broker.publish.bytes.sent", number(stat.Sent.Bytes)},
	}}
	st.values = append(st.values, c.bridgeStatus()...)
	c.acc.status.Store(st)
	return st
}

// statusDelivery returns the delivery of v, or nil if the subscription does not get it.
func (c *conn) statusDelivery(sub *subscription, v statusValue) *delivery {
	if !sub.filter.Matches([]byte(v.subject)) || !c.client.MayReceive(v.subject, "") {
		return nil
	}
	name, _ := topic.AppendName(nil, v.subject)
	return sub.retainedDelivery(&message{topic: name, data: []byte(v.text)})
}

// sendStatus sends a new subscription the current values, as if they were retained.
func (c *conn) sendStatus(sub *subscription) {
	if sub.links != nil {
		sub.links.retained.Wake()
	}
	for _, v := range c.currentStatus().values {
		if d := c.statusDelivery(sub, v); d != nil && !c.outbox.sendAhead(d) {
			return
		}
	}
}

// refreshStatus sends the subscription the values that have changed, at each interval until it ends.
// sent has the values of the previous update, and is nil before the first.
func (c *conn) refreshStatus(sub *subscription, sent []statusValue) {
	time.AfterFunc(statusEvery, func() {
		if sub.ended.Load() {
			return
		}
		if c.client.Congested() {
			c.refreshStatus(sub, sent)
			return
		}
		st := c.currentStatus()
		options, _ := sub.terms()
		known := make(map[statusValue]bool, len(sent))
		for _, v := range sent {
			known[v] = true
		}
		for _, v := range st.values {
			if d := c.statusDelivery(sub, v); d != nil && !known[v] {
				d.retain = options.RetainAsPublished()
				c.send(d)
			}
		}
		c.refreshStatus(sub, st.values)
	})
}
