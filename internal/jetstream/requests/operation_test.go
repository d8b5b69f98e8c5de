package requests

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/wire"
)

func TestFind(t *testing.T) {
	ops := Operations[int]{
		"INFO":        {Args: 0, Serve: 1},
		"STREAM.INFO": {Args: 1, Serve: 2},
		"MSG":         {Args: AnyArgs, Serve: 3},
		"MSG.GET.ALL": {Args: 0, Serve: 4},
	}
	level := func(l string) []byte { return wire.WithHeader(nil, nil, api.HeaderRequiredLevel, l) }
	for _, tc := range []struct {
		subject string
		header  []byte
		serve   int
		args    string
		err     error
	}{
		{"INFO", nil, 1, "", nil},
		{"INFO.X", nil, 1, "X", api.ErrBadRequest},
		{"STREAM.INFO.S", nil, 2, "S", nil},
		{"STREAM.INFO.S", level("0"), 2, "S", nil},
		{"STREAM.INFO.S", level("9999"), 2, "S", api.ErrRequiredApiLevel},
		{"STREAM.INFO.S", level("x"), 2, "S", api.ErrRequiredApiLevel},
		{"STREAM.INFO", nil, 2, "", api.ErrBadRequest},
		{"MSG.GET.ALL", nil, 4, "", nil},
		{"MSG.GET.ONE", nil, 3, "GET.ONE", nil},
		{"MSG.a.b.c.d", nil, 3, "a.b.c.d", nil},
		{"MSG", nil, 3, "", api.ErrBadRequest},
		{"STREAM", nil, 0, "", nil},
		{"", nil, 0, "", nil},
		{"info", nil, 0, "", nil},
	} {
		op, name, args, ok := ops.Find(tc.subject)
		if ok != (tc.serve != 0) || op.Serve != tc.serve || strings.Join(args, ".") != tc.args || ok && ops[name].Serve != tc.serve {
			t.Errorf("%q: found %q (%d), behind it %q", tc.subject, name, op.Serve, args)
		}
		if ok {
			if err := op.Check(args, tc.header); !errors.Is(err, tc.err) {
				t.Errorf("%q %q: %v, want %v", tc.subject, tc.header, err, tc.err)
			}
		}
	}
}

func TestBodies(t *testing.T) {
	for _, tc := range []struct {
		body                     string
		strict, options, nothing bool // whether Decode, DecodeOptions and CheckEmpty accept the body
		offset                   int
	}{
		{``, true, true, true, 0},
		{`{}`, true, true, true, 0},
		{` { } `, true, true, true, 0},
		{`{"offset":7}`, true, true, false, 7},
		{`{"offset":7}}`, false, false, false, 7},
		{`{"offset":7}{}`, false, false, false, 7},
		{`{"offzet":7}`, false, false, false, 0},
		{`{"offset":"x"}`, false, false, false, 0},
		{`[]`, false, false, false, 0},
		{`null`, true, true, false, 0},
		{`hello`, false, true, false, 0},
		{`{`, false, false, false, 0},
	} {
		var a, b api.StreamNamesRequest
		got := []bool{Decode([]byte(tc.body), &a) == nil, DecodeOptions([]byte(tc.body), &b) == nil, CheckEmpty([]byte(tc.body)) == nil}
		if want := []bool{tc.strict, tc.options, tc.nothing}; !slices.Equal(got, want) || a.Offset != tc.offset {
			t.Errorf("%q: taken are %v, want %v; offset %d", tc.body, got, want, a.Offset)
		}
	}
	if err := DecodeRequired(nil, new(api.StreamConfigRequest)); !errors.Is(err, api.ErrInvalidJSON) {
		t.Error("no body where one is required:", err)
	}
}
