package main

import (
	"fmt"
	"slices"
	"strings"
)

// choice is a configuration key with its valid and invalid values.
type choice struct {
	key    string
	values []any
}

var streamChoices = []choice{
	{"max_msgs", []any{0, -1, 5, -5}},
	{"max_msgs_per_subject", []any{0, -1, 1, 5, -7}},
	{"max_bytes", []any{0, -1, 1000, -3}},
	{"max_msg_size", []any{0, -1, 100, -9, 1 << 30}},
	{"max_age", []any{0, 1000, second / 10, 3600 * second, -1}},
	{"max_consumers", []any{0, -1, 3, -8}},
	{"discard", []any{"old", "new"}},
	{"discard_new_per_subject", []any{true, false}},
	{"deny_delete", []any{true, false}},
	{"deny_purge", []any{true, false}},
	{"allow_rollup_hdrs", []any{true, false}},
	{"allow_direct", []any{true, false}},
	{"allow_atomic", []any{true, false}},
	{"allow_msg_ttl", []any{true, false}},
	{"subject_delete_marker_ttl", []any{0, second, second / 2, -1, 3 * second / 2}},
	{"duplicate_window", []any{0, second / 20, second / 10, 60 * second, -1, 7200 * second}},
	{"storage", []any{"file", "memory", "file", "file"}},
	{"retention", []any{"limits", "interest", "workqueue", "limits"}},
	{"no_ack", []any{true, false}},
	{"sealed", []any{false, false, false, true}},
	{"compression", []any{"s2", "none"}},
	{"description", []any{"x", ""}},
	{"num_replicas", []any{0, 1, -1, 6}},
	{"subjects", []any{
		[]string{"s.>"},
		[]string{"s.>", "s.a"},
		[]string{"a", "a"},
		[]string{"a..b"},
		[]string{},
		nil,
		[]string{">"},
		[]string{"$SYS.x"},
		[]string{"a b"},
		[]string{"*.x"},
		[]string{"s.*", "s.a.>"},
	}},
	{"first_seq", []any{0, 1, 10}},
	{"metadata", []any{object{"a": "b"}, object{}, object{"_nats.x": "y"}, nil}},
	{"persist_mode", []any{"async", "default", ""}},
	{"consumer_limits", []any{object{"max_ack_pending": 5}, object{"inactive_threshold": second}, object{"max_ack_pending": -1}, object{}}},
	{"subject_transform", []any{
		nil,
		object{"src": "s.*", "dest": "t.$1"},
		object{"src": "s.>", "dest": "t"},
		object{"dest": "t.>"},
		object{"src": "q.*", "dest": "t.$1"},
		object{"src": "a..b", "dest": "x"},
		object{"src": "", "dest": ""},
		object{"src": "s.a", "dest": "t.a"},
	}},
	{"republish", []any{
		nil,
		object{"src": "s.>", "dest": "again.>"},
		object{"src": "s.>", "dest": "s.x.>"},
		object{"dest": "again"},
		object{"src": "s.a", "dest": "again.a"},
		object{"src": "z.>", "dest": "again.>"},
		object{"src": "", "dest": ""},
	}},
	{"template_owner", []any{"x"}},
	{"mirror_direct", []any{false}},
	{"placement", []any{object{"tags": []string{"x"}}, object{"cluster": "x"}, object{}}},
}

// streamValues adds a step that creates or edits the stream, with one to three settings changed to
// random values that may be invalid.
func (a *author) streamValues() {
	c := without(a.stream)
	for range 1 + a.IntN(3) {
		x := one(a, streamChoices...)
		c[x.key] = one(a, x.values...)
	}
	if subjects, _ := c["subjects"].([]string); slices.Contains(subjects, ">") {
		delete(c, "no_ack") // otherwise the stream could capture the comparison's own requests
	}
	verb := "edit"
	if len(a.steps) == 0 || a.chance(16) {
		verb = "stream"
	}
	a.add(verb, c)
	if a.chance(33) {
		a.stream = c
	}
}

var consumerChoices = []struct {
	percent int
	choice
}{
	{80, choice{"ack_policy", []any{"explicit", "explicit", "explicit", "all", "none", "bogus", 2}}},
	{40, choice{"deliver_policy", []any{"all", "last", "new", "by_start_sequence", "by_start_time", "last_per_subject", "x"}}},
	{10, choice{"opt_start_seq", []any{0, 1, 5, -1}}},
	{10, choice{"opt_start_time", []any{"2020-01-01T00:00:00Z", "x"}}},
	{10, choice{"ack_wait", []any{0, 1, second, -1}}},
	{15, choice{"max_deliver", []any{0, 1, -1, -2, 5}}},
	{10, choice{"backoff", []any{[]int64{second}, []int64{second, 2 * second, 3 * second}, []int64{}, []int64{-1}, []int64{0, second}}}},
	{30, choice{"filter_subject", []any{"s.a", "s.>", "t.x", "s..a", "", ">", "s.*"}}},
	{15, choice{"filter_subjects", []any{[]string{"s.a", "s.b"}, []string{"s.a", "s.*"}, []string{}, []string{""}, []string{"s.a", "s.a"}, []string{"t"}}}},
	{10, choice{"replay_policy", []any{"instant", "original", "x"}}},
	{5, choice{"sample_freq", []any{"100", "50%", "x", "200"}}},
	{8, choice{"max_waiting", []any{0, 1, -1, 600}}},
	{15, choice{"max_ack_pending", []any{0, 1, -1, -2, 2000}}},
	{5, choice{"flow_control", []any{true}}},
	{8, choice{"idle_heartbeat", []any{0, 5 * second, 1, second / 1000, -1}}},
	{5, choice{"headers_only", []any{true}}},
	{5, choice{"max_batch", []any{0, 5, -1}}},
	{5, choice{"max_expires", []any{0, second, 1, -1}}},
	{5, choice{"max_bytes", []any{0, 100, -1}}},
	{20, choice{"deliver_subject", []any{"d.x", "d.*", "s.x", "d..x", "", "$JS.x", "d x"}}},
	{5, choice{"deliver_group", []any{"q", "a b", "a.b"}}},
	{10, choice{"inactive_threshold", []any{0, 100 * second, -1}}},
	{5, choice{"num_replicas", []any{0, 1, 2, 3, -1}}},
	{5, choice{"mem_storage", []any{true}}},
	{3, choice{"metadata", []any{object{"a": "b"}, object{"_nats.x": "y"}}}},
	{10, choice{"priority_groups", []any{[]string{"g"}, []string{}, []string{""}, []string{"a", "b"}, []string{"a b"}, []string{strings.Repeat("a", 29)}}}},
	{10, choice{"priority_policy", []any{"none", "overflow", "pinned_client", "prioritized", "x"}}},
	{5, choice{"priority_timeout", []any{0, second, -1}}},
	{3, choice{"rate_limit_bps", []any{0, 1000}}},
	{3, choice{"description", []any{"x", strings.Repeat("x", 5000)}}},
	{2, choice{"unknown_field", []any{1}}},
}

// consumerValues adds a step that creates or edits a consumer, through one of the several API
// subjects that can do so.
func (a *author) consumerValues() {
	name := one(a, "c0", "c0", "c1", "c2")
	if a.chance(16) {
		a.add("remove", object{"name": name})
		return
	}
	c := object{}
	a.maybe(c, 70, "durable_name", name, name, name, name, name, "other", "a b", "")
	a.maybe(c, 20, "name", name, name, name, "x.y", "")
	for _, x := range consumerChoices {
		a.maybe(c, x.percent, x.key, x.values...)
	}
	body := object{"stream_name": "S", "config": c}
	a.maybe(body, 10, "stream_name", "T", "")
	a.maybe(body, 20, "action", "", "create", "update", "x")
	a.maybe(body, 12, "pedantic", true)
	subject := "CONSUMER.CREATE.S." + name
	switch a.IntN(8) {
	case 0:
		subject = "CONSUMER.DURABLE.CREATE.S." + name
	case 1:
		subject = "CONSUMER.CREATE.S"
	case 2:
		if f, _ := c["filter_subject"].(string); f != "" && !strings.Contains(f, "..") {
			subject += "." + f
		}
	}
	a.add("request", object{"subject": subject, "body": body})
}

// request adds an API request with a random body, such as hand-written clients send.
func (a *author) request() {
	if a.chance(15) {
		a.feed()
		return
	}
	if a.chance(10) {
		a.consumer()
		return
	}
	subject := one(a, "STREAM.INFO.S", "STREAM.INFO.T", "STREAM.NAMES", "STREAM.LIST", "STREAM.PURGE.S", "STREAM.PURGE.T", "STREAM.MSG.GET.S",
		"STREAM.MSG.DELETE.S", "CONSUMER.NAMES.S", "CONSUMER.NAMES.T", "CONSUMER.LIST.T", "CONSUMER.INFO.S.c0", "CONSUMER.INFO.S.none",
		"CONSUMER.DELETE.S.none", "CONSUMER.PAUSE.S.c0", "CONSUMER.UNPIN.S.c0", "STREAM.DELETE.T", "STREAM.UPDATE.T", "STREAM.CREATE.T")
	raw := one(a, "", "{}", "x", "[]", "null", `""`, "{", `{"pause_until":null}`, `{"pause_until":"x"}`, `{"offset":-5}`, `{"offset":1}`, `{"offset":100000}`,
		`{"subject":"s.a.1"}`, `{"subject":"t"}`, `{"subjects_filter":"s.a.*"}`, `{"subjects_filter":"s..a"}`, `{"deleted_details":true}`,
		`{"seq":1}`, `{"seq":-1}`, `{"seq":"1"}`, `{"seq":0}`, `{"keep":1}`, `{"filter":"s.a.1"}`, `{"fitler":"s.a.1"}`, `{"group":"g"}`, `{"group":""}`, fmt.Sprintf(`{"seq":%d}`, a.published+1))
	a.add("request", object{"subject": subject, "raw": raw})
}
