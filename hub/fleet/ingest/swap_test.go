package ingest

import (
	"bytes"
	"testing"

	"petiole/internal/jetstream/command"
)

func TestOnlyASitePassesASwapHeaderOn(t *testing.T) {
	const joined = "2026-05-10T12:00:00Z"
	for _, c := range []struct {
		site string
		swap swapHeader
		kept bool
	}{
		{"york", swapHeader{command.HeaderOldComputer, joined}, true},
		{"york", swapHeader{command.HeaderNewComputer, joined}, true},
		{"york", swapHeader{command.HeaderOldComputer, "noon"}, false},
		{"york", swapHeader{"Petiole-Other", joined}, false},
		{"", swapHeader{command.HeaderNewComputer, joined}, false},
	} {
		m := command.IngestMsg{Subject: "state", Header: []byte("NATS/1.0\r\nNmqtt-Retain: 1\r\n\r\n")}
		(&export{swap: c.swap}).rewrite(&m)
		m = (&command.Annotation{Edge: "gateway", Stream: "STATE"}).Apply(&m)
		(&export{site: c.site}).rewrite(&m)
		if bytes.Contains(m.Header, []byte(c.swap.key)) != c.kept {
			t.Errorf("%+v: the header is %q", c, m.Header)
		}
	}
}
