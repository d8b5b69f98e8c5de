package stream

import (
	"strings"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

func TestCounter(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) { c.AllowMsgCounter = true })
	if _, err := m.store.Append(storage.Message{Subject: "restored", Data: []byte("no counter")}); err != nil {
		t.Fatal(err)
	}
	huge := strings.Repeat("9", maxCounterLen)
	for i, c := range []struct {
		rec     []byte
		total   string
		refused *api.Error
	}{
		{rec: pub(1, "a", "", HeaderIncr, "+5"), total: "5"},
		{rec: pub(1, "a", "", HeaderIncr, "-18446744073709551621", HeaderMsgID, "i"), total: "-18446744073709551616"},
		{rec: pub(1, "a", "", HeaderIncr, "1", HeaderMsgID, "i")},
		{rec: pub(1, "*", "", HeaderIncr, "1"), total: "1"},
		{rec: pub(1, "a", ""), refused: api.ErrMessageIncrMissing},
		{rec: pub(1, "a", "x", HeaderIncr, "1"), refused: api.ErrMessageIncrPayload},
		{rec: pub(1, "a", "", HeaderIncr, "1_0"), refused: api.ErrMessageIncrInvalid},
		{rec: pub(1, "a", "", HeaderIncr, "1", HeaderExpectedStream, "S"), refused: api.ErrMessageIncrInvalid},
		{rec: pub(1, "b", "", HeaderIncr, huge+"9"), refused: api.ErrMessageIncrInvalid},
		{rec: pub(1, "b", "", HeaderIncr, huge), total: huge},
		{rec: pub(1, "b", "", HeaderIncr, "1"), refused: api.ErrStreamMessageExceedsMaximum},
		{rec: pub(1, "c", "", HeaderIncr, "1", headerCounterSources, "x"), total: "1"},
		{rec: pub(1, "c", "", HeaderIncr, "1"), total: "2"},
		{rec: pub(1, "restored", "", HeaderIncr, "1"), refused: api.ErrMessageCounterBroken},
	} {
		if r := apply(t, m, c.rec); r.Refused != c.refused || r.Refused == nil && r.Total != c.total {
			t.Errorf("%d: total %.40q, refused %v", i, r.Total, r.Refused)
		}
	}

	one := command.Publish{Subject: "d", Header: header(HeaderIncr, "2")}
	apply(t, m, (&command.Batch{Msgs: []command.Publish{one, one, {Subject: "d"}}}).AppendTo(nil))
	apply(t, m, (&command.Batch{Msgs: []command.Publish{one, one}}).AppendTo(nil))
	if r := apply(t, restarted(t, m), pub(1, "d", "", HeaderIncr, "0")); r.Total != "4" {
		t.Errorf("after a refused and a stored batch the total is %q", r.Total)
	}
}

// Sources and edges add the change of their totals, whatever their increments say.
func TestCounterShares(t *testing.T) {
	src := &api.StreamSource{Name: "O"}
	m := newMachine(t, func(c *api.StreamConfig) { c.AllowMsgCounter, c.Sources = true, []*api.StreamSource{src} })
	sourced := func(seq uint64, data string) command.CopyMsg {
		return command.CopyMsg{Seq: seq, Subject: "a", Header: header(HeaderIncr, "1", HeaderStreamSource, "O 1 > > o.a"), Data: []byte(data)}
	}
	c := command.Copy{Key: src.Key(), To: command.CopyPosition{Through: 3}}
	c.Msgs = []command.CopyMsg{sourced(1, `{"val":"10"}`), sourced(2, "no counter"), sourced(3, `{"val":"7"}`)}
	if r := apply(t, m, c.AppendTo(nil)); r.Err != nil || r.LeftOut != 1 {
		t.Fatalf("%+v", r)
	}
	apply(t, m, pub(1, "a", "", HeaderIncr, "100"))
	if _, err := ingestOne(m, &command.IngestMsg{Subject: "a", Header: header(HeaderIncr, "1"), Data: []byte(`{"val":"3"}`)}); err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{
		`10 {"val":"10"} {"O":{"o.a":"10"}}`, `-3 {"val":"7"} {"O":{"o.a":"7"}}`,
		`100 {"val":"107"} {"O":{"o.a":"7"}}`, `3 {"val":"110"} {"O":{"o.a":"7"},"e":{"a":"3"}}`,
	} {
		msg, err := m.store.Load(uint64(i + 1))
		if got := headerText(msg.Header, HeaderIncr) + " " + string(msg.Data) + " " + headerText(msg.Header, headerCounterSources); got != want {
			t.Errorf("message %d is %s, want %s (%v)", i+1, got, want, err)
		}
	}
}
