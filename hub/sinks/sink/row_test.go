package sink

import (
	"encoding/hex"
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// exported returns a sale as the hub stores it.
func exported(edge string, seq uint64) *storage.Message {
	k := command.Annotation{Edge: edge, Stream: "POS"}
	m := k.Apply(&command.IngestMsg{Seq: seq, Time: 1e18, Subject: "pos.1", Data: []byte("{}")})
	return &storage.Message{Seq: 7, Time: 2e18, Subject: m.Subject, Header: m.Header, Data: m.Data}
}

func TestRowOfAnExport(t *testing.T) {
	r := NewRow(exported("north", 1))
	if r.Edge != "north" || r.Time.UnixNano() != 1e18 || r.Stored.UnixNano() != 2e18 || r.Seq != 7 || !r.JSON || r.Headers != nil {
		t.Errorf("row %+v", r)
	}
	if got := hex.EncodeToString(r.ID[:]); got != "f8ef4ac6e2a281553782ff86108f146e" {
		t.Errorf("the ID is %s: destinations have stored the former one", got)
	}
	resent := exported("north", 1)
	resent.Seq, resent.Time = 9, 3e18
	resent.Header = []byte(strings.Replace(string(resent.Header), "POS", "", 1)) // as through an older node
	if again := NewRow(resent); again.ID != r.ID || !again.Time.Equal(r.Time) {
		t.Error("a resent message has another key")
	}
}

func TestEqualContentsHaveDifferentIDs(t *testing.T) {
	partial := wire.AppendHeader(nil, command.HeaderEdge, "north")
	seen := map[[16]byte]bool{}
	for _, m := range []*storage.Message{
		exported("north", 1), exported("north", 2), exported("south", 1),
		{Seq: 1, Time: 1},
		{Seq: 2, Time: 1},
		{Seq: 1, Time: 2},
		{Seq: 3, Header: partial},
		{Seq: 4, Header: partial},
		{Subject: "ab"},
		{Subject: "a", Data: []byte("b")},
	} {
		id := NewRow(m).ID
		if seen[id] {
			t.Errorf("%+v repeats an ID", m)
		}
		seen[id] = true
	}
}

func TestInheritedOriginHeadersMakeNoRepeat(t *testing.T) {
	sale := exported("north", 1)
	with := func(seq uint64, header ...string) Row {
		m := *sale
		m.Seq, m.Header = seq, wire.WithHeader(nil, m.Header, header...)
		return NewRow(&m)
	}
	if a, b := with(8, "Nats-Scheduler", "plan"), with(9, "Nats-Scheduler", "plan"); a.ID == b.ID || a.Edge != "" || !a.Time.Equal(a.Stored) {
		t.Errorf("two firings are %+v and %+v", a, b)
	}
	for _, key := range []string{"Attempt", "Nats-Msg-Id"} {
		if with(8, key, "2").ID == with(9, key, "3").ID {
			t.Errorf("two messages of a client differ in %s, and have one ID", key)
		}
	}
	if a, b := with(8, command.HeaderCopied, "true"), with(9, command.HeaderCopied, "true"); a.ID == b.ID || a.Edge != "north" {
		t.Errorf("two messages with copied headers are %+v and %+v", a, b)
	}
	if with(8, "Nats-Stream-Source", "SALES 7 > > pos.1").ID != NewRow(sale).ID {
		t.Error("a copy has another ID")
	}
	k := command.Annotation{Edge: "north"}
	firing := k.Apply(&command.IngestMsg{Header: wire.AppendHeader(nil, "Nats-Scheduler", "plan")})
	if NewRow(&storage.Message{Header: firing.Header}).Edge != "north" {
		t.Error("an exported firing has no edge")
	}
}

func TestOddBytesStayData(t *testing.T) {
	r := NewRow(&storage.Message{
		Time: 5, Subject: "a'\"\x00\xff\ufffd", Data: []byte("\x00\xff"),
		Header: wire.AppendHeader(nil, "K", "1", "K", "\"\x00", "K", "3", "\xfe", "", command.HeaderTime, "0000-01-01T00:00:00+23:00"),
	})
	if r.Subject != `a'"\x00\xff`+"\ufffd" || string(r.Payload) != "\x00\xff" || r.JSON || !r.Time.Equal(time.Unix(0, 5)) {
		t.Errorf("row %+v", r)
	}
	if want := `{"K":["1","\"\\x00","3"],"\\xfe":""}`; string(r.Headers) != want {
		t.Errorf("headers %s, want %s", r.Headers, want)
	}
}

func TestNumbersThatPrintVeryLongGoRaw(t *testing.T) {
	for payload, want := range map[string]bool{"[1e308,5e-324]": true, `"1e131071"`: true, "[1e131071]": false, "[1e9999,1e-9999]": false} {
		if got := NewRow(&storage.Message{Data: []byte(payload)}).JSON; got != want {
			t.Errorf("%s: JSON is %v", payload, got)
		}
	}
}

func TestPendingCountsWhatBecomesNoRow(t *testing.T) {
	p := pending{passed: 3}
	for i, header := range [][]string{
		{"Nats-Schedule", "@hourly", "Nats-Schedule-Target", "a"}, {"Nats-Marker-Reason", "MaxAge"}, {"Nats-Scheduler", "b"}, {"Nats-Stream", "REPUBLISHED"},
	} {
		p.add(&storage.Message{Seq: uint64(6 + i), Header: wire.AppendHeader(nil, header...)}, &api.StreamConfig{Subjects: []string{"a"}})
	}
	if len(p.rows) != 2 || p.control != 2 || p.noEdge != 1 || p.possibleGap != (gap{1, 3, 3}) || p.gap != (gap{4, 5, 2}) {
		t.Errorf("%+v", p)
	}
}

func FuzzRow(f *testing.F) {
	f.Add("a\xed\xa0\x80", []byte("NATS/1.0\r\nPetiole-Edge: \x00\r\nK: \\u0000\r\n\r\n"))
	f.Fuzz(func(t *testing.T, subject string, header []byte) {
		r := NewRow(&storage.Message{Subject: subject, Header: header})
		if s := r.Subject + " " + r.Edge; !utf8.ValidString(s) || strings.Contains(s, "\x00") || r.Headers != nil && !ValidJSONB(r.Headers) {
			t.Errorf("PostgreSQL would refuse %+v", r)
		}
	})
}

func FuzzJSONBIsJSON(f *testing.F) {
	for _, seed := range []string{`{"a":[1e5,-0.1,"\u00e9\n",null] }`, `{"a":01}`, `[1,]`, `"\u12"`, `{"a" 1}`, "\"\t\"", `-`, `truefalse`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if ValidJSONB(b) && !json.Valid(b) {
			t.Errorf("%q passes", b)
		}
	})
}

func BenchmarkNewRow(b *testing.B) {
	m := exported("north", 1)
	m.Data = []byte(`{"invoice":"536365","item":"85123A","text":"WHITE HANGING HEART","quantity":6,"price":2.55,"country":"United Kingdom"}`)
	for b.Loop() {
		NewRow(m)
	}
}

func TestRepairedPayloads(t *testing.T) {
	for payload, want := range map[string]string{
		"{\"a\":2}\x00": `{"a":2}`, "\ufeff[NaN,\"\xb0\"]": `[null,"°"]`, " {} ": "", "1\x00": "", "nan": "", `[nan,"\u0000"]`: `[null,""]`, "{nan": "",
		`{"a\u0000":"tea\u0000\u0000","b":"\u0000\u0000\"\\u0000"}`: `{"a":"tea","b":"␀␀\"\\u0000"}`,
		`["\ud83d\ud83d\ude00\uDE00","\ud83d\u0000"]`:               "[\"\ufffd\\ud83d\\ude00\ufffd\",\"\ufffd\"]",
		`"tea\u0000"`: `"tea"`, "\"\xb0\"": "", `["\u0000",1e999999]`: "", `["\u0000`: "",
	} {
		if r := NewRow(&storage.Message{Data: []byte(payload)}); string(r.Repaired) != want || string(r.Payload) != payload {
			t.Errorf("%q gives %q and %q, want %q", payload, r.Payload, r.Repaired, want)
		}
	}
}
