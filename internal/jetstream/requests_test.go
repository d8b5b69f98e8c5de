package jetstream

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
)

var (
	manyRequests = flag.Int("requests", 4000, "how many random requests TestRandomRequests sends")
	requestSeed  = flag.Uint64("requestseed", 1, "what they are drawn from; 0: another seed each time")
)

// values maps each field of a document to its possible values, as JSON.
type values map[string][]string

// streamFields and consumerFields hold valid and nearly valid values.
var (
	streamFields = values{
		"subjects":                  {`["a.>"]`, `["b.>"]`, `["a.1","b.*"]`, `["a.*.c"]`, `[]`, `["a.>","a.b"]`, `["$JS.EVENT.>"]`, `[""]`, `["a..b"]`},
		"retention":                 {`"limits"`, `"interest"`, `"workqueue"`, `"none"`},
		"storage":                   {`"file"`, `"memory"`, `"tape"`},
		"max_consumers":             {`-1`, `1`, `0`, `-9223372036854775808`},
		"max_msgs":                  {`-1`, `1`, `7`, `0`, `9223372036854775807`},
		"max_bytes":                 {`-1`, `1`, `500`, `9223372036854775807`},
		"max_age":                   {`0`, `100000000`, `1000000000`, `1`, `-1`, `9223372036854775807`},
		"max_msgs_per_subject":      {`-1`, `1`, `2`, `0`},
		"max_msg_size":              {`-1`, `10`, `0`, `2147483647`, `2147483648`},
		"discard":                   {`"old"`, `"new"`, `"all"`},
		"discard_new_per_subject":   {`true`, `false`},
		"num_replicas":              {`1`, `0`, `3`, `-1`},
		"duplicate_window":          {`0`, `100000000`, `120000000000`, `1`, `9223372036854775807`},
		"sealed":                    {`false`, `true`},
		"deny_delete":               {`false`, `true`},
		"deny_purge":                {`false`, `true`},
		"allow_rollup_hdrs":         {`true`, `false`},
		"allow_direct":              {`true`, `false`},
		"allow_msg_ttl":             {`true`, `false`},
		"allow_atomic":              {`true`, `false`},
		"subject_delete_marker_ttl": {`0`, `1000000000`, `1500000000`, `1`, `9223372036854775807`},
		"first_seq":                 {`0`, `1`, `100`, `9223372036854775807`, `18446744073709551615`},
		"no_ack":                    {`false`, `true`},
		"subject_transform":         {`null`, `{"src":"a.*","dest":"b.{{wildcard(1)}}"}`, `{"src":"a.>","dest":"b.>"}`, `{"src":">","dest":"x"}`, `{}`, `{"src":"a.*","dest":"b.{{wildcard(2)}}"}`},
		"republish":                 {`null`, `{"src":"a.>","dest":"r.>"}`, `{"src":">","dest":"r.>","headers_only":true}`, `{"src":"a.*","dest":"b.>"}`, `{"dest":">"}`},
		"consumer_limits":           {`{}`, `{"max_ack_pending":1}`, `{"inactive_threshold":1000000}`, `{"max_ack_pending":-9}`},
		"metadata":                  {`{}`, `{"a":"b"}`, `null`},
		"compression":               {`"none"`, `"s2"`, `"zip"`},
		"mirror":                    {`null`, `{"name":"S0"}`},
		"sources":                   {`null`, `[]`, `[{"name":"S1"}]`},
		"placement":                 {`null`, `{}`, `{"cluster":"c"}`},
		"persist_mode":              {`"default"`, `"async"`},
	}
	consumerFields = values{
		"durable_name":       {`""`, `"C1"`, `"a.b"`},
		"name":               {`""`, `"C1"`, `"a b"`},
		"deliver_policy":     {`"all"`, `"last"`, `"new"`, `"by_start_sequence"`, `"by_start_time"`, `"last_per_subject"`, `"first"`},
		"opt_start_seq":      {`0`, `1`, `5`, `18446744073709551615`},
		"opt_start_time":     {`"2026-01-01T00:00:00Z"`, `"0001-01-01T00:00:00Z"`, `"9999-12-31T23:59:59-12:00"`, `"0000-01-01T00:00:00+12:00"`, `"soon"`},
		"ack_policy":         {`"explicit"`, `"all"`, `"none"`, `"flow_control"`},
		"ack_wait":           {`0`, `1000000`, `30000000000`, `1`, `-1`, `9223372036854775807`},
		"max_deliver":        {`-1`, `1`, `2`, `0`, `-9`},
		"backoff":            {`null`, `[1000000]`, `[1000000,2000000]`, `[0]`, `[-1]`, `[9223372036854775807]`},
		"filter_subject":     {`""`, `"a.>"`, `"a.1"`, `"*"`, `"a..b"`, `"x.>"`},
		"filter_subjects":    {`null`, `["a.1","a.2"]`, `["a.>","a.1"]`, `[""]`, `[]`},
		"replay_policy":      {`"instant"`, `"original"`, `"slow"`},
		"rate_limit_bps":     {`0`, `1`, `1000000`, `18446744073709551615`},
		"sample_freq":        {`""`, `"100"`, `"30%"`, `"x"`},
		"max_waiting":        {`0`, `1`, `512`, `-1`},
		"max_ack_pending":    {`0`, `1`, `1000`, `-1`, `9223372036854775807`},
		"flow_control":       {`false`, `true`},
		"headers_only":       {`false`, `true`},
		"max_batch":          {`0`, `1`, `-1`},
		"max_expires":        {`0`, `1000000`, `1`},
		"max_bytes":          {`0`, `10`, `-1`},
		"deliver_subject":    {`""`, `"d.1"`, `"d.*"`, `"a.1"`, `"$JS.API.INFO"`, `"d..1"`},
		"deliver_group":      {`""`, `"g"`, `"g h"`},
		"idle_heartbeat":     {`0`, `100000000`, `1`, `9223372036854775807`},
		"inactive_threshold": {`0`, `1000000`, `60000000000`, `-1`, `9223372036854775807`},
		"num_replicas":       {`0`, `1`, `3`},
		"mem_storage":        {`false`, `true`},
		"pause_until":        {`"2026-01-01T00:00:00Z"`, `"9999-12-31T23:59:59-12:00"`, `"0000-01-01T00:00:00+12:00"`},
		"priority_groups":    {`null`, `["g"]`, `["g","h"]`, `[""]`},
		"priority_policy":    {`""`, `"overflow"`, `"pinned_client"`, `"prioritized"`, `"x"`},
		"priority_timeout":   {`0`, `1000000`, `9223372036854775807`},
		"metadata":           {`null`, `{"a":"b"}`},
	}
	otherFields = values{
		"seq":             {`0`, `1`, `3`, `18446744073709551615`},
		"keep":            {`0`, `1`, `18446744073709551615`},
		"filter":          {`""`, `"a.1"`, `"a.>"`, `"a..b"`},
		"no_erase":        {`true`, `false`},
		"last_by_subj":    {`"a.1"`, `"a.>"`, `""`},
		"next_by_subj":    {`"a.1"`, `">"`},
		"subjects_filter": {`">"`, `"a.*"`, `""`},
		"deleted_details": {`true`},
		"offset":          {`0`, `1`, `-1`, `9223372036854775807`},
		"subject":         {`"a.1"`, `">"`, `"."`},
		"batch":           {`1`, `5`, `0`, `-1`, `9223372036854775807`},
		"multi_last":      {`["a.>"]`, `["a.1","b.1"]`},
		"start_time":      {`"2026-01-01T00:00:00Z"`, `"9999-12-31T23:59:59-12:00"`},
		"up_to_seq":       {`2`, `18446744073709551615`},
		"expires":         {`1000000`, `0`, `-1`, `9223372036854775807`},
		"no_wait":         {`true`, `false`},
		"max_bytes":       {`1`, `1000`, `-1`},
		"idle_heartbeat":  {`1000000`, `500000`, `-1`},
		"group":           {`"g"`, `"h"`, `""`},
		"priority":        {`0`, `9`, `10`},
		"id":              {`""`, `"x"`},
		"min_pending":     {`1`, `-1`},
		"pause_until":     {`"2026-01-01T00:00:00Z"`, `"9999-12-31T23:59:59-12:00"`, `"0000-01-01T00:00:00+12:00"`},
	}
)

// doc returns a random JSON document. Most fields get the first value in their list, and these
// first values are valid together. Some fields get a value that belongs to another field.
func (v values) doc(rnd *rand.Rand, fields int, with ...string) string {
	doc := map[string]json.RawMessage{}
	for i := 0; i < len(with); i += 2 {
		doc[with[i]] = json.RawMessage(with[i+1])
	}
	keys := make([]string, 0, len(v))
	for k := range v {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	for range rnd.IntN(fields + 1) {
		k := keys[rnd.IntN(len(keys))]
		from := v[k]
		if rnd.IntN(100) == 0 {
			from = v[keys[rnd.IntN(len(keys))]]
		}
		doc[k] = json.RawMessage(from[min(rnd.IntN(len(from)), rnd.IntN(len(from)), rnd.IntN(len(from)))])
	}
	b, err := json.Marshal(doc)
	if err != nil {
		panic(err)
	}
	if rnd.IntN(200) == 0 { // truncate the document
		b = b[:rnd.IntN(len(b))]
	}
	return string(b)
}

// randomRequest returns a random client request.
func randomRequest(rnd *rand.Rand) *nats.Msg {
	one := func(list ...string) string { return list[rnd.IntN(len(list))] }
	i := rnd.IntN(3)
	s, c := fmt.Sprint("S", i), one("C0", "C1", "C2")
	subjects := fmt.Sprintf(`["%c.>"]`, 'a'+i)
	m := &nats.Msg{Header: nats.Header{}}
	body := ""
	switch rnd.IntN(24) {
	case 0, 1:
		m.Subject, body = "$JS.API.STREAM.CREATE."+s, streamFields.doc(rnd, 3, "name", `"`+s+`"`, "subjects", subjects)
	case 2, 3:
		m.Subject, body = "$JS.API.STREAM.UPDATE."+s, streamFields.doc(rnd, 3, "name", `"`+s+`"`, "subjects", subjects)
	case 4, 5, 6:
		cfg := consumerFields.doc(rnd, 4, "durable_name", `"`+c+`"`, "name", `"`+c+`"`, "ack_policy", one(`"explicit"`, `"none"`, `"all"`))
		m.Subject = one("$JS.API.CONSUMER.CREATE."+s+"."+c, "$JS.API.CONSUMER.DURABLE.CREATE."+s+"."+c)
		if rnd.IntN(5) == 0 {
			m.Subject, cfg = "$JS.API.CONSUMER.CREATE."+s, consumerFields.doc(rnd, 3)
		}
		body = `{"stream_name":"` + s + `","config":` + cfg + `,"action":"` + one("", "", "create", "update") + `"}`
	case 7:
		m.Subject = "$JS.API." + one("STREAM.DELETE."+s, "CONSUMER.DELETE."+s+"."+c)
		if rnd.IntN(3) > 0 {
			m.Subject = "a.1"
		}
	case 8:
		m.Subject, body = "$JS.API.STREAM.PURGE."+s, otherFields.doc(rnd, 2)
	case 9:
		m.Subject = "$JS.API." + one("STREAM.INFO."+s, "STREAM.NAMES", "STREAM.LIST", "CONSUMER.LIST."+s, "CONSUMER.NAMES."+s, "CONSUMER.INFO."+s+"."+c, "STREAM.MSG.GET."+s, "STREAM.MSG.DELETE."+s, "INFO")
		body = otherFields.doc(rnd, 3)
	case 10:
		m.Subject, body = "$JS.API.CONSUMER."+one("PAUSE", "UNPIN", "RESET")+"."+s+"."+c, otherFields.doc(rnd, 2)
	case 11, 12:
		m.Subject, body = "$JS.API.CONSUMER.MSG.NEXT."+s+"."+c, otherFields.doc(rnd, 4)
	case 13:
		m.Subject, body = "$JS.API.DIRECT.GET."+s+one("", "", ".a.1"), otherFields.doc(rnd, 3)
	case 14, 15:
		m.Subject = fmt.Sprintf("$JS.ACK.%s.%s.%d.%d.%d.1.0", s, c, rnd.IntN(3), rnd.IntN(9), rnd.IntN(9))
		body = one("", "+ACK", "-NAK", `-NAK {"delay":1000000}`, "+WPI", "+TERM x", "+NXT 2", "?")
	default:
		m.Subject, body = one("a.", "b.", "c.", "a.x.")+one("1", "2", "c"), one("", "x", "a longer message than the others are")
		for range rnd.IntN(3) {
			switch rnd.IntN(7) {
			case 0:
				m.Header.Set("Nats-TTL", one("1s", "1", "never", "0", "-1", "2562047h", "x"))
			case 1:
				m.Header.Set("Nats-Msg-Id", one("1", "2", strings.Repeat("x", 300)))
			case 2:
				m.Header.Set("Nats-Rollup", one("sub", "all", "x"))
			case 3:
				m.Header.Set("Nats-Expected-Last-Sequence", one("0", "1", "18446744073709551615", "-1"))
			case 4:
				m.Header.Set("Nats-Expected-Last-Subject-Sequence", one("0", "1", "x"))
			case 5:
				m.Header.Set("Nats-Batch-Id", one("b", "c"))
				m.Header.Set("Nats-Batch-Sequence", one("1", "2", "0"))
				m.Header.Set("Nats-Batch-Commit", one("", "1", "eob"))
			case 6:
				m.Header.Set("X", one("", "y"))
			}
		}
	}
	m.Data = []byte(body)
	return m
}

// No request, valid or not, makes the storage fail, and the store can be recovered afterwards.
func TestRandomRequests(t *testing.T) {
	seed := *requestSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("-requestseed %d -requests %d", seed, *manyRequests)
	rnd := rand.New(rand.NewPCG(seed, 0))
	dir := t.TempDir()
	// Make background work run constantly.
	busy := func(o *Options) {
		o.MaxOpenStores, o.IdleClose, o.compactEvery, o.scrubFirst = 2, 20*time.Millisecond, 30*time.Millisecond, 50*time.Millisecond
		o.SegmentSize, o.WALBudget, o.TableBudget = 256<<10, 1<<20, 64<<10
	}
	n := startNode(t, dir, busy)
	nc, _ := n.connect()
	var sent []string
	const round = 500
	for i := range *manyRequests {
		m := randomRequest(rnd)
		m.Reply = nats.NewInbox()
		sent = append(sent, fmt.Sprintf("%s %s %v", m.Subject, m.Data, m.Header))
		if err := nc.PublishMsg(m); err != nil {
			t.Fatal(err)
		}
		if i%round < round-1 && i < *manyRequests-1 {
			continue
		}
		if _, err := nc.Request("$JS.API.INFO", nil, testwait.Patience); err != nil {
			t.Errorf("no answer: %v", err)
		}
		select {
		case err := <-n.fail:
			t.Errorf("the storage failed: %v", err)
		default:
		}
		if rnd.IntN(4) == 0 && !t.Failed() {
			nc.Close()
			n.end(rnd.IntN(2) == 0)
			n = startNode(t, dir, busy)
			nc, _ = n.connect()
		}
		if t.Failed() {
			t.Fatalf("after\n%s", strings.Join(sent[max(0, len(sent)-2*round):], "\n"))
		}
		sent = slices.Clone(sent[max(0, len(sent)-round):])
	}
	// Consumer deletions and expiry may still be running.
	testwait.Until(t, "requests end", func() bool { return n.e.accounts.Get(broker.GlobalAccount).Inflight.Load() == 0 })
}
