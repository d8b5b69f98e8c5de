package site

import (
	"time"

	"petiole/hub/host"
	"petiole/internal/base/health"
	"petiole/internal/nats/access/accounts"
)

// ReportRefill returns the function that raises the alarms when an edge sends messages to a stream again.
//
// A site exports those messages under new sequences, so its ledger takes them for new ones. It reports each stream,
// because a restored plan may lack an export, and because other streams may copy this one.
func ReportRefill(h *host.Host) func(account, stream string) {
	return func(account, stream string) {
		h.NoteRefill(account, stream)
		if h.Config().Uplink == nil {
			return
		}
		c := health.SiteRepeats.New("edges resend messages to stream %s, as after a restore or a deletion: head office ends this alarm once it has skipped all repeats; if its own check shows the alarm, look for duplicates there, and run `hub edges ack`",
			accounts.Label(account, stream))
		if account == accounts.Global {
			account = ""
		}
		h.RecordEvent(c.Of(health.Object{Type: "stream", Account: account, Name: stream}).Occurred(1, time.Now()))
	}
}
