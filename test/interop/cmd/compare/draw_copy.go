package main

// copyName is the name of the stream that mirrors or sources the test stream S.
const copyName = "C"

// createCopy adds a step that creates a stream that mirrors or sources S, unless there is one
// already. That stream gets no size limit, because the servers differ there on purpose. It allows
// roll-ups, because nats-server applies them in any case.
func (a *author) createCopy() {
	if a.copy != nil {
		return
	}
	c := object{"name": copyName, "subjects": nil, "storage": a.stream["storage"], "allow_rollup_hdrs": true}
	a.maybe(c, 25, "max_msgs_per_subject", 1, 2)
	if a.about("mirror") {
		c["mirror"] = a.origin()
	} else {
		c["sources"] = []object{a.origin()}
		a.maybe(c, 30, "duplicate_window", 60*second)
		a.maybe(c, 20, "subject_transform", object{"src": "s.b.*", "dest": "w.$1"})
	}
	a.copy = c
	a.add("stream", c)
}

// origin returns a random configuration for a mirror or source of the stream S, with or without a
// filter or subject transforms.
func (a *author) origin() object {
	o := object{"name": "S"}
	switch a.IntN(3) {
	case 0:
		o["filter_subject"] = one(a, "s.a.*", "s.c", "s.>", "s.*.1")
	case 1:
		o["subject_transforms"] = one(a,
			[]object{{"src": "s.a.*", "dest": "t.$1"}}, []object{{"src": "s.>", "dest": "u.>"}},
			[]object{{"src": "s.a.*", "dest": "t.$1"}, {"src": "s.c", "dest": ""}},
			[]object{{"src": "s.b.>", "dest": "s.b.>"}, {"src": "s.c", "dest": "t.c"}})
	}
	a.maybe(o, 25, "opt_start_seq", 1, 2, 4)
	return o
}

// thinCopy adds a step that removes messages from the stream that mirrors or sources S. That stream
// must not fetch them from S again.
func (a *author) thinCopy() {
	if a.copy == nil {
		return
	}
	if a.chance(50) {
		a.add("request", object{"subject": "STREAM.PURGE." + copyName})
		return
	}
	a.add("request", object{"subject": "STREAM.MSG.DELETE." + copyName, "body": object{"seq": 1 + a.IntN(a.published+1)}})
}

// flowConsumer adds a step that creates a consumer with the ack policy flow_control, which mirrors
// and sources use. Its other settings are random and may be invalid.
func (a *author) flowConsumer() {
	name := one(a, "c0", "c1")
	c := object{"name": name, "ack_policy": "flow_control"}
	a.consumers[name] = c
	a.maybe(c, 85, "deliver_subject", "push."+name)
	a.maybe(c, 20, "idle_heartbeat", second, 2*second)
	a.maybe(c, 20, "max_ack_pending", -1, 5)
	a.maybe(c, 15, "ack_wait", second)
	a.maybe(c, 15, "max_deliver", -1, 1)
	a.maybe(c, 10, "backoff", []int64{second})
	a.maybe(c, 30, "filter_subject", "s.a.*", "s.c")
	a.add("consumer", c)
}
