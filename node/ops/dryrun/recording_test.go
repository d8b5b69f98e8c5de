package dryrun

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"petiole/internal/fleet/rule"
)

func tryRecording(text, filter string, in io.Reader) (*Report, error) {
	r, err := rule.Parse(text)
	if err != nil {
		return nil, err
	}
	run, err := NewRecording(r, filter, 5)
	if err != nil {
		return nil, err
	}
	err = run.Read("f", in)
	return run.Finish(), err
}

func messages(payloads ...string) (lines string) {
	for _, p := range payloads {
		lines += fmt.Sprintf(`{"subject":"a","time":1e9,"payload":%q}`+"\n", p)
	}
	return lines
}

func plc(publisher string, writer int) string {
	return fmt.Sprintf(`{"Messages":[{"DataSetWriterId":%d,"Payload":{"Parts":1}}],"PublisherId":%q}`, writer, publisher)
}

var recordings = []struct {
	rule, filter string
	data, want   string // want is part of the error, or else of the report
}{
	{"every=1h hold=2h", "", `{"subject":"a","time":"2027-02-09T08:45:00Z","payload":"true"}`, `11:00:00Z","count":0,"fields":{"value":{"count":0,"seconds":2700,`},
	{"every=1h", "", `{"tst":"2027-02-09T09:45:00.123456Z+0100","topic":"Hall 1/door","qos":0,"retain":0,"payloadlen":1,"payload":"1"}`, `{Hall/201.door {"start":"2027-02-09T08:00`},
	{"every=1h", "", `{"tst":"2027-02-09T03:45:00.123456-0500","topic":"a","payload":"1"}`, `{a {"start":"2027-02-09T08:00`},
	{"every=1h fields=v", "", `{"tst":1802160000,"topic":"a","payload":{"v":1}}`, `{a {"start":"2027-02-09T08:00`},
	{"changes", "", "\ufeff{\"topic\":\"a\",\"payload\":\"\xb0C\"}\r\n\r\n{\"topic\":\"a\",\"payload\":null}", `[{a °C} {a }]`},
	{"changes", "", "\xff\xfe" + strings.Join(strings.Split(messages("1", "2"), ""), "\x00") + "\x00", `[{a 1} {a 2}]`},
	{"changes", "", "\xfe\xff\x00" + strings.Join(strings.Split(messages("1", "2"), ""), "\x00"), `[{a 1} {a 2}]`},
	{"changes", "", strings.Join(strings.Split(messages("1", "2"), ""), "\x00"), "line 1: the file has zero bytes, like UTF-16 without a byte-order mark"},
	{"changes", "", messages("1") + "\n{\"subject\":\"b\",\"payload\":\"\x80\"}", `not UTF-8, and were read as Latin-1: 1, first "b"`},
	{"changes", "b.*", `{"subject":"a","payload":"1"}` + "\n" + `{"subject":"b.c","payload":"2"}`, `[{b.c 2}]`},
	{"changes", "", `{"subject":"a","time":2e9,"payload":"1"}` + "\n" + `{"subject":"a","time":1e9,"payload":"2"}`, `out of order, which arrive at the latest time before them: 1, first "a" in line 2`},
	{"every=1h fields=v", "", `{"subject":"a","time":1e9,"payload":"{}"}`, "add read=json"},
	{"changes read=list:.,n,w", "", messages(`[{"n":"A","v":1}]`), `[readings lack a usable value in "w"]`},
	{"every=1h read=list:.,n,v,ts time=tag", "", messages(`[{"n":"A","v":1,"t":1e9}]`), `[readings lack a usable value in the time of their tags]`},
	{"changes read=list:.,n,v,t,q", "", messages(`[{"n":"A","v":1,"q":0}]`), `[readings lack a usable value in "q", which must be true or false unless good= lists its good values]`},
	{"changes read=list:.,n,v deadband=A:1,Cod:0", "", messages(`[{"n":"A","v":1},{"n":"Code","v":1}]`), `[no message has the tags ["Cod"],`},
	{"changes read=opcua", "", messages(plc("a", 1), plc("b", 1), plc("a", 1)), "which two publishers of one topic share"},
	{"changes read=opcua", "", messages(plc("a", 1), plc("b", 2), plc("a", 1), plc("new", 1), plc("new", 1)), "] []}"},
	{"every=1h", "", `{"subject":"a","payload":"1"}`, `line 1: it has no "time"`},
	{"changes", "", `{"subject":"a b","payload":"1"}`, `no valid "subject"`},
	{"changes", "", `{"subject":"a","data":"1"}`, `no "payload"`},
	{"changes", "", `{"subject":"a","hex":"41004a"}`, "[{a A\x00J}]"},
	{"changes", "", `{"subject":"a","hex":"410"}`, "two digits"},
	{"changes read=sparkplug", "", `{"topic":"spBv1.0/g/NDATA/n","tst":"2027-02-09T09:00:00.5Z","hex":"120410025001"}`, "begin at 2027-02-09T09:00:01Z or later"},
	{"changes read=sparkplug", "", messages("x"), `no "hex"; record binary messages with`},
	{"changes", "", "\n[", "line 2: it is not the JSON object"},
}

func TestRecordings(t *testing.T) {
	for _, c := range recordings {
		if got := fmt.Sprint(tryRecording(c.rule, c.filter, strings.NewReader(c.data))); !strings.Contains(got, c.want) {
			t.Errorf("%s gives %s\nwant %s", c.data, got, c.want)
		}
	}
}

func FuzzRecording(f *testing.F) {
	for _, c := range recordings {
		f.Add(c.data)
	}
	f.Fuzz(func(t *testing.T, data string) {
		r, _ := tryRecording("changes every=1h hold=2h", "", strings.NewReader(data))
		if l := r.Ledger; l.Summarised+l.Sent+l.Unchanged+l.Skipped+l.Unreadable != r.Readings.Msgs {
			t.Errorf("%+v of %d messages", l, r.Readings.Msgs)
		}
	})
}

func TestLongLineIsNotReadToItsEnd(t *testing.T) {
	line := strings.Repeat("1,", 5<<20)
	in := strings.NewReader(line)
	if _, err := tryRecording("changes", "", in); !strings.Contains(fmt.Sprint(err), "line 1 has more than 8 MiB") || in.Len() < 1<<20 {
		t.Errorf("a recording: %v, with %d bytes left", err, in.Len())
	}
	in.Reset(line)
	if _, err := tryReader("changes", CSV{}, in); !strings.Contains(fmt.Sprint(err), "a row has more than 1 MiB") || in.Len() < 8<<20 {
		t.Errorf("a CSV file: %v, with %d bytes left", err, in.Len())
	}
	spread := plain + strings.Repeat(`"`+strings.Repeat("x", 1000)+"\n\",", 2000)
	if _, err := try(hourlySum, CSV{}, spread); !strings.Contains(fmt.Sprint(err), "a row has more than 1 MiB") {
		t.Errorf("a row of many lines: %v", err)
	}
}
