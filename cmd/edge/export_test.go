package main

import (
	"testing"

	"petiole/node/ops/admin"
	"petiole/sync/link"
	"petiole/sync/transfer"
)

// TestExportNote checks that the note about an export shows what blocks it now, not an earlier
// error.
func TestExportNote(t *testing.T) {
	js := &admin.JetStream{Streams: []admin.Stream{{Name: "READINGS"}}}
	for name, c := range map[string]struct {
		js        *admin.JetStream
		connected bool
		e         transfer.ExportStatus
		want      string
	}{
		"at work":       {js, true, transfer.ExportStatus{Active: true, LastError: "gone"}, "-"},
		"failing":       {js, true, transfer.ExportStatus{Failing: true, LastError: "gone"}, "gone"},
		"paused":        {js, true, transfer.ExportStatus{Active: true, Paused: "no budget"}, "no budget"},
		"key is lost":   {js, false, transfer.ExportStatus{Failing: true, LastError: "key"}, "key"},
		"hub stopped":   {js, false, transfer.ExportStatus{LastError: "gone"}, "the hub is not connected, see edge status"},
		"no stream":     {nil, true, transfer.ExportStatus{}, "no such stream here yet"},
		"another's":     {js, true, transfer.ExportStatus{Account: "LINE"}, "no such stream here yet"},
		"about to ask":  {js, true, transfer.ExportStatus{LastError: "gone"}, "-"},
		"never reached": {js, false, transfer.ExportStatus{}, "the hub is not connected, see edge status"},
	} {
		c.e.Stream = "READINGS"
		st := &admin.Status{JetStream: c.js, Hub: &link.EdgeStatus{Connected: c.connected}}
		if got := exportNote(st, &c.e); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
