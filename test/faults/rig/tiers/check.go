//go:build linux

package tiers

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"petiole/test/faults/rig"
)

type row struct {
	Time                time.Time
	Edge, Subject, Data string
}

func (r receipt) matches(w row) bool {
	return w.Edge == r.Edge && w.Subject == r.Prefix+".pos.sale" &&
		!w.Time.Before(r.sent.Truncate(time.Microsecond)) && (r.Flat || !w.Time.After(r.acked))
}

// checkRows returns an error unless each receipt is one row, with its origin and its time.
func (c *Company) checkRows(receipts []receipt) error {
	out, err := c.server.SQL(database, "SELECT to_json(r) FROM (SELECT time, edge, subject, data FROM sales) r")
	if err != nil {
		return err
	}
	rows := map[string][]row{}
	for line := range strings.Lines(out) {
		var w row
		if err := json.Unmarshal([]byte(line), &w); err != nil {
			return err
		}
		rows[w.Data] = append(rows[w.Data], w)
	}
	for _, r := range receipts {
		if got := rows[r.id]; len(got) != 1 || !r.matches(got[0]) {
			return fmt.Errorf("sale %s of %+v, between %v and %v, has the rows %v", r.id, r.Origin, r.sent, r.acked, got)
		}
	}
	return nil
}

// AwaitRows waits for the rows of all sales so far.
func (c *Company) AwaitRows() {
	receipts := c.receipts()
	c.Await(func() error { return c.checkRows(receipts) })
}

// AwaitComplete waits until `hub reconcile` calls all time so far complete. The table must then have each sale
// at once, and petiole_periods must agree.
func (c *Company) AwaitComplete() {
	receipts, now := c.receipts(), time.Now()
	c.Run(c.Office, rig.ReconcileArgs(c.began, now, "--wait", "20s")...)
	c.Must(c.checkRows(receipts))
	c.wantSQL("complete", fmt.Sprintf("SELECT DISTINCT state FROM petiole_periods WHERE since < '%s'", now.Truncate(time.Microsecond).Format(time.RFC3339Nano)))
}

func (c *Company) wantSQL(want any, query string) {
	out, err := c.server.SQL(database, query)
	if c.Must(err); strings.TrimSpace(out) != fmt.Sprint(want) {
		c.Must(fmt.Errorf("%s gives %q, not %v", query, out, want))
	}
}

// Audit closes the tills. Table, stream and the ledger of the only site must have exactly their sales, and no alarm
// may last. It returns the number of sales.
func (c *Company) Audit(site *rig.Region) int {
	c.CloseTills()
	c.AwaitRows()
	sales := len(c.receipts())
	c.wantSQL(sales, "SELECT count(*) FROM sales")
	stored, _, err := rig.StreamLastAt(c.Ctx, c.Office.Nodes[0].URL(), Stream) // the table would hide a repeat
	if c.Must(err); stored != uint64(sales) {
		c.Must(fmt.Errorf("head office has %d messages for %d sales", stored, sales))
	}
	number := strings.Join(strings.Split(fmt.Sprint(sales), ""), ",?")
	c.Shows(c.Office, fmt.Sprintf(`acknowledged +%s\n +stored at the hub +%[1]s\n +waiting[a-z ]* 0\n +lost +0\n`, number), "edges", "show", site.Name)
	c.AwaitWell(site, c.Office)
	return sales
}
