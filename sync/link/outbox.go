package link

import "petiole/sync/export"

// A work queue keeps its messages for a consumer that may come later, also after their delivery.
// An operator who meant it as an outbox would see it grow without a hint.

// adviseFrom is the number of delivered messages from which such a queue gets advice.
const adviseFrom = 20

const outboxAdvice = "this work queue has no consumer, so it keeps the messages that the hub has; " +
	"to remove them, set outbox: true in the export, or invite the edge with --outbox"

// advice returns [ExportStatus.Advice] for a stream that the hub has through a sequence.
func (x *exporter) advice(src export.Source, through uint64) string {
	h, ok := src.(export.Holder)
	if !ok || x.conf.Outbox || !h.Unconsumed() {
		return ""
	}
	if have := src.DurableState(); have.Msgs < adviseFrom || through+1 < have.First+adviseFrom {
		return ""
	}
	return outboxAdvice
}

// adviseOnce logs the advice when it first applies.
func (x *exporter) adviseOnce(src export.Source, through uint64) {
	if text := x.advice(src, through); text != "" {
		if _, logged := x.e.advised.LoadOrStore(x, true); !logged {
			x.e.log.Warn(text, "stream", x.conf.String(), "to", x.conf.To)
		}
	}
}
