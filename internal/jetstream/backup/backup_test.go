package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"reflect"
	"slices"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func sectionOf(b []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b)))
}

func TestRestore_RefusesForgedPositions(t *testing.T) {
	good := command.LoadedExport{Edge: "E", Incarnation: 1, Through: 1}
	with := func(change func(*command.LoadedExport)) []byte {
		x := good
		change(&x)
		return x.AppendTo([]byte{positionsFormat})
	}
	whole, many := good.AppendTo([]byte{positionsFormat}), []byte{positionsFormat}
	for i := range stream.MaxPositions + 1 {
		many = (&command.LoadedExport{Edge: "E", UID: [16]byte{byte(i), byte(i >> 8)}}).AppendTo(many)
	}
	for name, b := range map[string][]byte{
		"format":      good.AppendTo([]byte{positionsFormat + 1}),
		"truncated":   whole[:len(whole)-1],
		"many":        many,
		"edge":        with(func(x *command.LoadedExport) { x.Edge = "a\nb" }),
		"incarnation": with(func(x *command.LoadedExport) { x.Incarnation = 1 << 63 }),
		"sequence":    with(func(x *command.LoadedExport) { x.Through = 1 << 63 }),
		"history":     with(func(x *command.LoadedExport) { x.History = make([]command.ChainPoint, command.HistorySize+1) }),
		"past":        with(func(x *command.LoadedExport) { x.Past = make([]command.IncarnationEnd, command.PastSize+1) }),
	} {
		if err := decodePositions(sectionOf(b), func(command.LoadedExport) error { return nil }); !errors.Is(err, errPositionsDamaged) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	faulty := command.LoadedExport{Edge: "F", Incarnation: 1 << 63}
	var got []command.LoadedExport
	must(0, decodePositions(sectionOf(must(encodePositions([]command.LoadedExport{faulty, good}))), func(x command.LoadedExport) error {
		got = append(got, x)
		return nil
	}))
	if !reflect.DeepEqual(got, []command.LoadedExport{good}) {
		t.Errorf("a backup with a faulty edge has %+v", got)
	}
}

func TestRestore_RefusesForgedState(t *testing.T) {
	read := func(change func(*command.LoadedState)) error {
		key := new(api.StreamSource).Key()
		s := &command.LoadedState{
			Lineage: &command.Lineage{Restores: make([]command.Restore, 1), Consumers: []command.FormerConsumer{{Key: key, Name: "JS_SRC_x"}}},
			Copies:  []command.LoadedCopy{{Key: key, Position: command.CopyPosition{Step: 1}}},
		}
		change(s)
		saved := must(openState(sectionOf(must(encodeState("S", "", "", s)))))
		for {
			if part, err := saved.next(); part == nil {
				return err
			}
		}
	}
	must(0, read(func(*command.LoadedState) {}))
	for name, change := range map[string]func(*command.LoadedState){
		"identity":         func(s *command.LoadedState) { s.Lineage.Identity = "a\r\nb" },
		"no restore":       func(s *command.LoadedState) { s.Lineage.Restores = nil },
		"foreign consumer": func(s *command.LoadedState) { s.Lineage.Consumers[0].Name = "worker" },
		"consumer's name":  func(s *command.LoadedState) { s.Lineage.Consumers[0].Name = "JS_SRC_x.y" },
		"origin":           func(s *command.LoadedState) { s.Copies[0].Position.Origin = "a b" },
		"position":         func(s *command.LoadedState) { s.Copies[0].Position.Through = math.MaxUint64 },
		"many IDs":         func(s *command.LoadedState) { s.IDs = slices.Repeat([]command.LoadedID{{ID: "x"}}, maxBackupIDs+1) },
	} {
		if err := read(change); !errors.Is(err, errStateDamaged) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestRestore_ConvertsRetainedMessages(t *testing.T) {
	flags := func(value string) []byte { return wire.AppendHeader(nil, "Nmqtt-RFlags", value) }
	for _, c := range []struct {
		header     []byte
		data, want string
	}{
		{flags("3"), "on", "a.b 1 on"},
		{flags("d"), "on", "a.b 2 on"},
		{flags("-1"), "", "a.b 0 "},
		{nil, `{"msg":"b24=","flags":3}`, "a.b 1 on"},
		{flags("7"), "on", ""},
		{nil, "on", ""},
	} {
		got := ""
		if m := convertRetained(&natsformat.Message{Subject: natsRetainedPrefix + "a.b", Header: c.header, Data: []byte(c.data)}); m != nil {
			qos, _ := wire.HeaderValue(m.Header, "Nmqtt-Pub")
			got = fmt.Sprintf("%s %s %s", m.Subject, qos, m.Data)
		}
		if got != c.want {
			t.Errorf("%q %q: got %q, want %q", c.header, c.data, got, c.want)
		}
	}
	if m := convertRetained(&natsformat.Message{Subject: natsRetainedPrefix + "a*.*.>", Header: flags("1")}); m.Subject != "a*./2A./3E" {
		t.Errorf("the topic a*/*/> has the subject %s", m.Subject)
	}
}
