package report

import (
	"encoding/binary"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

// topicWatermark is the hub's question. Its data is the question's time and then the sending node's clock, each as
// 8 bytes of big-endian Unix microseconds.
const topicWatermark = "mark"

// aboutWatermarks is the number of the documents that carry watermarks. They follow the documents of the ledgers.
const aboutWatermarks = -2

// watermarks gives some exports the same watermark.
type watermarks struct {
	fleet.Watermark
	Offers map[int]uint32 `json:"offers,omitempty"` // [transfer.Answer.Offer], by export number
	// Last says that the watermark belongs to the last report of a clean stop. One without exports ends that report.
	Last bool `json:"last,omitempty"`
	// List and Entries stand for the periods of a site's basis. See [periodLists].
	List    int `json:"list,omitempty"`
	Entries int `json:"entries,omitempty"`
}

// watermarksAtOnce is how many exports fit a document.
const watermarksAtOnce = 128

func watermarkDocuments(answers []transfer.Answer, last bool, sent *periodLists) (list []*document) {
	for _, a := range answers {
		m := watermarks{Watermark: a.Watermark, Last: last}
		list = append(list, sent.detach(&m, a.Rows[0]+1)...)
		for _, row := range a.Rows {
			i := slices.IndexFunc(list, func(r *document) bool {
				return r.Watermarks != nil && r.Watermarks.Watermark == m.Watermark && len(r.Watermarks.Offers) < watermarksAtOnce
			})
			if i < 0 {
				m.Offers = map[int]uint32{}
				i, list = len(list), append(list, &document{Export: aboutWatermarks, Watermarks: new(m)})
			}
			list[i].Watermarks.Offers[row+1] = a.Offer
		}
	}
	if last {
		list = append(list, &document{Export: aboutWatermarks, Watermarks: &watermarks{Last: true}})
	}
	return list
}

func encodeQuestion(asked, clock time.Time) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(asked.UnixMicro())), uint64(clock.UnixMicro()))
}

func decodeQuestion(data []byte) (asked, clock time.Time, ok bool) {
	if len(data) < 16 {
		return asked, clock, false
	}
	at := func(i int) time.Time { return time.UnixMicro(int64(binary.BigEndian.Uint64(data[i:]))).UTC() }
	return at(0), at(8), plausible(at(0)) && plausible(at(8))
}

func plausible(t time.Time) bool { return t.Year() >= 1970 && t.Year() < 2200 }

// AskWatermark asks the edge whether it has delivered all that it had acknowledged by a time.
func (t *Collector) AskWatermark(asked time.Time) {
	if !t.session.IsReady() {
		return
	}
	t.mu.Lock()
	asked = asked.Round(0)
	if asked.After(t.answers.asked) {
		t.answers.asked = asked
	}
	t.mu.Unlock()
	t.session.NotifyNow(topicWatermark, encodeQuestion(asked, time.Now()))
}

// answers holds the watermarks that an edge has sent on one connection.
type answers struct {
	asked    time.Time // the latest question
	stopping time.Time // when the first watermark of the last report arrived
	final    time.Time // the same, once that report is whole
	rows     *int      // as in document
	byExport map[int]answer
	periods  periodLists
}

type answer struct {
	fleet.Watermark
	offer uint32
}

// accept takes watermarks that have arrived at now. No edge can answer for a time that the hub has not reached.
func (a *answers) accept(m *watermarks, now time.Time) {
	if m == nil || !a.final.IsZero() {
		return
	}
	switch {
	case m.Last:
		if a.stopping.IsZero() {
			a.stopping = now.Round(0).UTC()
		}
		m.Asked = a.stopping
		if len(m.Offers) == 0 {
			a.final = a.stopping
		}
	case m.Asked.After(a.asked), !plausible(m.Asked):
		return
	}
	for _, t := range []*time.Time{&m.Through, &m.Mistimed} {
		*t = t.UTC()
		if t.After(m.Asked) {
			*t = m.Asked
		} else if !plausible(*t) {
			*t = time.Time{}
		}
	}
	a.periods.attach(m)
	if a.byExport == nil {
		a.byExport = map[int]answer{}
	}
	for n, offer := range m.Offers {
		if n > 0 && n <= frame.MaxOffers {
			a.byExport[n] = answer{m.Watermark, offer}
		}
	}
}

// watermarkOf returns an export's watermark, unless a new offer has voided it.
func (a *answers) watermarkOf(r *document, c *transfer.Receiver) fleet.Watermark {
	if m, ok := a.byExport[r.Export]; ok && !c.OfferedAfter(m.offer, r.Status.Target()) {
		return m.Watermark
	}
	return fleet.Watermark{}
}

// marking describes the connection. The caller holds t.mu.
func (t *Collector) marking() fleet.Watermarking {
	if t.session == nil || !t.session.IsReady() {
		return fleet.Watermarking{}
	}
	rows := t.answers.rows
	whole := rows != nil && *rows == len(t.exports) && !slices.Contains(t.exports, nil)
	return fleet.Watermarking{Whole: whole, Final: t.answers.final}
}
