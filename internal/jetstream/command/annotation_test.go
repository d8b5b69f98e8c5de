package command

import (
	"reflect"
	"testing"
)

func TestAnnotation(t *testing.T) {
	for subject, want := range map[string]string{
		"pos.1": "store-42.pos.1", "$KV.prices.beer": "$KV.prices.store-42.beer", "$O.files.M.a": "$O.files.M.a",
	} {
		if m := (&Annotation{Prefix: "store-42"}).Apply(&IngestMsg{Subject: subject, Header: []byte("h")}); m.Subject != want || string(m.Header) != "h" {
			t.Errorf("%s: %+v", subject, m)
		}
	}
	in := IngestMsg{Seq: 7, Time: 1e9, Subject: "a", Header: []byte("NATS/1.0\r\nPetiole-Edge: liar\r\nUnit: bar\r\n\r\n")}
	want := "NATS/1.0\r\nUnit: bar\r\nPetiole-Edge: shop\r\nPetiole-Stream: S\r\nPetiole-Sequence: 7\r\nPetiole-Time: 1970-01-01T00:00:01Z\r\n\r\n"
	if m := (&Annotation{Edge: "shop", Stream: "S"}).Apply(&in); m.Subject != "a" || string(m.Header) != want {
		t.Errorf("%q", m.Header)
	}
}

// A record with an Annotation keeps the edge's original messages, so that the hash of the export's
// history can be recomputed.
func TestAnnotatedRecord(t *testing.T) {
	c := Ingest{
		Edge: "E", Incarnation: 1, Base: 1, First: 1, Through: 2, Gaps: []Gap{{First: 2, Last: 2, Reason: GapOther}},
		Msgs: []IngestMsg{{Seq: 1, Subject: "a", Data: []byte("x")}}, Annotation: Annotation{Prefix: "p", Edge: "shop", Stream: "S"},
	}
	b := c.AppendTo(nil)
	var got Ingest
	if err := got.Decode(b); err != nil || !reflect.DeepEqual(got, c) || Messages(b) != 1 || KindOf(b) != KindAnnotated {
		t.Errorf("%+v, %v", got, err)
	}
	c.Arrival = Arrival{Time: 7, Shared: true, Offered: IncarnationEnd{Incarnation: 3, Through: 4}}
	if b := c.AppendTo(nil); got.Decode(b) != nil || !reflect.DeepEqual(got, c) || Messages(b) != 1 || KindOf(b) != KindArrived {
		t.Errorf("%+v", got)
	}
	c.Annotation.Site = "plant"
	for _, c.Arrival = range []Arrival{c.Arrival, {}} {
		if b := c.AppendTo(nil); got.Decode(b) != nil || !reflect.DeepEqual(got, c) || Messages(b) != 1 || KindOf(b) != KindNested {
			t.Errorf("%+v", got)
		}
	}
	c.Annotation, c.Arrival = Annotation{}, Arrival{}
	if b := c.AppendTo(nil); got.Decode(b) != nil || !reflect.DeepEqual(got, c) || KindOf(b) != KindIngest {
		t.Errorf("%+v", got)
	}
}
