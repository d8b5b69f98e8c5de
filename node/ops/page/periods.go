package page

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"petiole/internal/fleet/completeness"
)

const (
	maxCalendar = 32 * 24 * time.Hour
	calendarAge = 2 * time.Second // for how long viewers share an answer
)

// calendar is the data of the calendar.
type calendar struct {
	completeness.Report
	Causes map[completeness.Cause]string `json:"causes"` // the display text for each cause in the report
}

// calendarCache has the latest answer. It also lets only one request at a time reach the hub.
type calendarCache struct {
	sync.Mutex
	within completeness.Interval
	made   time.Time
	answer *calendar
}

// periods responds with the periods that overlap a range. It asks no edge for a mark.
func (h *Handler) periods(w http.ResponseWriter, r *http.Request) {
	if _, ok := h.visitor(r); !ok {
		writeError(w, http.StatusUnauthorized, "log in to see this")
		return
	}
	since, err1 := time.Parse(time.RFC3339, r.URL.Query().Get("from"))
	until, err2 := time.Parse(time.RFC3339, r.URL.Query().Get("to"))
	if err1 != nil || err2 != nil || !since.Before(until) || until.IsZero() || until.Sub(since) > maxCalendar {
		writeError(w, http.StatusBadRequest, "give `from` and a later `to` in RFC 3339, at most 32 days apart")
		return
	}
	answer, err := h.calendarOf(r.Context(), completeness.Interval{Since: completeness.Stamp(since), Until: completeness.Stamp(until)})
	if err != nil {
		writeError(w, http.StatusUnprocessableEntity, h.renamed(err.Error()))
		return
	}
	writeJSON(w, http.StatusOK, answer)
}

func (h *Handler) calendarOf(ctx context.Context, within completeness.Interval) (*calendar, error) {
	last := &h.calendar
	last.Lock()
	defer last.Unlock()
	if ctx.Err() != nil || last.within == within && time.Since(last.made) < calendarAge {
		return last.answer, ctx.Err()
	}
	request, _ := json.Marshal(completeness.Request{Interval: within}) // the command refuses an empty request
	report, err := h.Commands.Run(ctx, completeness.ReportCommand, request)
	if err != nil {
		return nil, err
	}
	c := &calendar{Report: *report.(*completeness.Report), Causes: map[completeness.Cause]string{}}
	for cluster, why := range c.Silent {
		c.Silent[cluster] = h.renamed(why)
	}
	for i, b := range c.Blocks {
		c.Blocks[i].Problem = h.renamed(b.Problem)
		for _, shop := range b.Shops {
			for _, p := range shop.Periods {
				if p.Cause != "" {
					c.Causes[p.Cause] = p.Cause.Text()
				}
			}
		}
	}
	last.within, last.made, last.answer = within, time.Now(), c
	return c, nil
}

// renamed applies [Options.Rename] to a text of the hub. Names and reasons must stay as they are.
func (h *Handler) renamed(text string) string {
	if h.Rename == nil {
		return text
	}
	return string(h.Rename([]byte(text)))
}
