package dryrun

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"

	"petiole/internal/fleet/rule"
)

func try(text string, o CSV, data string) (*Report, error) {
	return tryReader(text, o, strings.NewReader(data))
}

func tryReader(text string, o CSV, in io.Reader) (*Report, error) {
	r, err := rule.Parse(text)
	if err != nil {
		return nil, err
	}
	run, err := NewFiles(r, o, 5)
	if err != nil {
		return nil, err
	}
	err = run.Read("f", in)
	return run.Finish(), err
}

const (
	hourlySum = "every=1h fields=v time=t stats=sum"
	plain     = "t,v\n2024-01-31 13:00:00,1234.5\n2024-01-31 13:05:00,-0.25\n"
)

var spellings = map[string]string{
	"plain":    plain,
	"German":   "\ufeffsep=;\r\nKasse 3, Januar;;\r\n;;\r\nT ;V;\r\n;€;\r\n31.01.2024 13:00;1.234,5;\r\n;;\r\n31.01.24 13:05;-0,25;\r\nSumme;1.234,25;",
	"US":       "item, v, t\r12\" pizza, \"1,234.50\", 1/31/2024 1:00 PM\r\"a\rb\", -.25, \"Jan 31, 2024 1:05:00 pm\"",
	"French":   "t\tcaf\xe9\tv\n31/01/2024 13:00\t\t1\xa0234,5\n31/01/2024 13:05\t\t-2,5E-1\n",
	"joined":   "t,v\n1706706000,1234.5\nt,v\n2024-01-31T14:05:00+01:00,−0.25\n",
	"Swiss":    "t;v;\x80\r\n31.01.2024 13:00;1\x92234,5\r\n31.01.2024 13:05;-0,25\r\n",
	"UTF-16BE": "\xfe\xff\x00" + strings.Join(strings.Split(plain, ""), "\x00"),
	"UTF-16LE": "\xff\xfe" + strings.Join(strings.Split(plain, ""), "\x00") + "\x00",
}

func TestSpreadsheetsGiveTheSameSummary(t *testing.T) {
	const want = `{"start":"2024-01-31T13:00:00Z","end":"2024-01-31T14:00:00Z","seq":1,"count":2,"fields":{"v":{"count":2,"sum":1234.25}}}`
	for name, data := range spellings {
		if r, err := try(hourlySum, CSV{}, data); err != nil || len(r.First) != 1 || r.First[0].Data != want {
			t.Errorf("%s: %+v, %v", name, r, err)
		}
	}
}

func TestOddFilesAreNamed(t *testing.T) {
	for _, c := range []struct {
		rule       string
		options    CSV
		data, want string // want is part of the error, or else of the report
	}{
		{data: "", want: "the file is empty"},
		{data: "t,v\n", want: "no rows below the header"},
		{data: "t\x00,\x00v\x00", want: "like UTF-16 without a byte-order mark; save the file as UTF-8"},
		{rule: "changes fields=€", data: "\x80\n1\n", want: `{"€":1}`},
		{data: "t,v,\x80\n2024-01-31,1\n", want: "was read as Windows-1252"},
		{data: "PK\x03\x04", want: "a workbook"},
		{rule: "changes fields=temp", data: "t,tmp\n", want: `no column "temp"; did you mean "tmp"?`},
		{data: "t,v,v\n", want: "columns 2 and 3 are both named"},
		{data: "t,v\n2024-01-31,1,5\n", want: "line 2 has 3 cells"},
		{data: "t,v,x\n2024-01-31,1,\"a\n2024-01-31,1,b\n", want: "line 2 has a cell that begins with a double quote"},
		{data: "t;v\n2024-01-31;1.234\n", want: `"1.234" in line 2 may mean 1.234 or 1234; choose with --decimal`},
		{data: "t;v\n2024-01-31;1.234\n", options: CSV{Decimal: "comma"}, want: `"sum":1234}`},
		{data: "t,v\n2024-01-31,1.234\n", want: `"sum":1.234}`},
		{data: "t;v\n2024-01-31;1.5\n2024-01-31;1,5\n", want: "written in different ways"},
		{data: "t,v\n01/02/2024,1\n", want: "may mean 2024-02-01 00:00:00 or 2024-01-02 00:00:00; choose with --dates"},
		{data: "t,v\n01/02/2024,1\n", options: CSV{Dates: "mdy"}, want: `"start":"2024-01-02T`},
		{data: "t,v\n01.02.2024,1\n", want: `"start":"2024-02-01T`},
		{data: "t,v\n45322.5,1\n", want: "which is no date and time"},
		{data: "t,v\n24-01-31 08:00,1\n", want: "may begin with the year; choose with --dates"},
		{data: "t,v\n24-01-31 08:00,1\n", options: CSV{Dates: "ymd"}, want: `"start":"2024-01-31T08`},
		{data: "t,v\n1/31/24,1\n", want: `"start":"2024-01-31T`},
		{data: plain, options: CSV{Zone: "Asia/Tokyo"}, want: "write zone=Asia/Tokyo"},
		{rule: "changes", options: CSV{Subject: "p.{id}", Value: "v"}, data: "id,v\n10.0.0.1,1\n", want: "[{p.10_0_0_1 1}]"},
		{data: "t,v\n13:00,1\n", want: `"13:00" in line 2, which is no date and time`},
		{data: plain + "sum,7\n", want: `have no time: 1, first "sum" in line 4`},
		{data: plain + "2024-02-01,5 kg\n", want: `hold no number: 1, first "5 kg" in line 4`},
		{rule: "changes read=senml", data: plain, want: "use --jsonl"},
		{rule: "changes every=1h fields=v", data: plain, want: "--time COLUMN"},
		{rule: "every=1h hold=1m", options: CSV{Time: "t", Value: "v"}, data: "t,v\n2024-01-03,ON\n", want: `"integral":60}}}}] []`},
		{rule: "every=1h", data: plain, want: "--value COLUMN"},
		{rule: "every=1h fields=v", data: plain, want: "--time COLUMN"},
		{rule: "every=1h fields=v", options: CSV{Time: "t"}, data: "t,v\n2024-01-03,1\n2024-01-02,1\n2024-01-01,1\n", want: "oldest first"},
		{rule: "every=1h fields=a.b,c time=t", data: "t,a.b,c\n2024-01-03,1,\n", want: `readings lack a usable value in "c"`},
		{rule: hourlySum + " zone=Asia/Tokyo", data: plain, want: `T14:00:00+09:00","seq":1,"count":2,"fields"`},
		{rule: "changes", options: CSV{Subject: "p.{id}", Value: "v"}, data: "id,v\na,1\nb c,1\na,1\n", want: "[{p.a 1} {p.b_c 1}]"},
	} {
		r, err := try(cmp.Or(c.rule, hourlySum), c.options, c.data)
		got := fmt.Sprint(r)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q gives %s\nwant %s", c.data, got, c.want)
		}
	}
}

func FuzzRowsBecomeJSON(f *testing.F) {
	for _, data := range spellings {
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data string) {
		r, err := try("changes fields=v", CSV{Time: "t"}, data)
		if err != nil {
			return
		}
		for _, m := range r.First {
			if !json.Valid([]byte(m.Data)) {
				t.Errorf("no JSON: %s", m.Data)
			}
		}
	})
}
