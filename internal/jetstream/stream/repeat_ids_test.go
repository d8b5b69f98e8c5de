package stream

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

func capture(c *api.StreamConfig) {
	c.Duplicates = api.DefaultDuplicates
	c.SetMetadata(api.MetaExport, "SALES")
}

// Each script begins with the sales a=tea and b=pie. "ID=payload" must be stored, "ID=payload!" must be stored as a
// reused ID, and "ID=payload?" must be a repeat. A duration passes, "sent" delivers all, and "purge" removes all.
// Of orders, "ID=payload@subject" has another subject, "received" removes the latest, and "cancelled" cancels it.
func TestRepeatedIDs(t *testing.T) {
	for name, c := range map[string]struct {
		script string
		rules  Rules
		tweak  func(*api.StreamConfig)
	}{
		"at first the ID decides":      {script: "119s a=tea? b=jam? purge a=tea?"},
		"a late retry":                 {script: "2m a=tea? 47h b=pie?"},
		"a retry of a delivered sale":  {script: "sent 2m a=tea? b=pie?"},
		"after two days":               {script: "48h a=tea b=jam"},
		"a till counts again":          {script: "2m a=jam! b=pie a=jam? 2m a=jam? b=pie?"},
		"young IDs outlast a recount":  {script: "2m c=fig a=jam! c=fig?"},
		"a journal after a purge":      {script: "purge 2m a=tea b=pie a=tea? 2m b=pie?"},
		"the hub has passed the loss":  {script: "purge sent 2m a=tea sent 2m a=tea? b=pie"},
		"a loss spares the later ones": {script: "purge sent c=fig sent 2m c=fig?"},
		"a loss and a recount":         {script: "purge 2m a=jam! b=pie"},
		"the fifth rules":              {script: "2m a=tea b=jam", rules: RulesFifth},
		"the fifth rules for two days": {script: "purge 2m a=tea? b=jam?", rules: RulesFifth, tweak: func(c *api.StreamConfig) { c.SetBoundedWindow(twoDays) }},
		"an export's own window":       {script: "2m a=tea? 1h a=tea", tweak: func(c *api.StreamConfig) { c.SetBoundedWindow(time.Hour) }},
		"an export without a window":   {script: "2m a=tea", tweak: func(c *api.StreamConfig) { c.SetBoundedWindow(2 * time.Minute) }},
		"a retried order":              {script: "received 2m b=pie? 47h a=tea? 1h b=pie", tweak: orders},
		"for another machine":          {script: "2m a=tea@lathe!", tweak: orders},
		"a cancelled order":            {script: "cancelled b=pie b=pie? a=tea? received 2m b=pie? a=tea?", tweak: orders},
		"corrected much later":         {script: "cancelled 1h b=jam b=jam? a=tea?", tweak: orders},
		"cancelled twice":              {script: "cancelled b=pie cancelled 1h b=pie b=pie?", tweak: orders},
		"orders by the fifth rules":    {script: "cancelled b=pie? 2m a=tea", rules: RulesFifth, tweak: orders},
		"a sale cannot be cancelled":   {script: "cancelled b=pie?"},
		"a client's stream":            {script: "2m a=tea", tweak: func(c *api.StreamConfig) { c.Metadata = nil }},
	} {
		for _, restarts := range []bool{false, true} {
			m := newMachine(t, func(cfg *api.StreamConfig) {
				capture(cfg)
				if c.tweak != nil {
					c.tweak(cfg)
				}
			})
			now := int64(time.Hour)
			for step := range strings.FieldsSeq("sent a=tea b=pie " + c.script) {
				if step == "sent" && m.cfg.IsOrders() {
					continue
				}
				if restarts {
					m = restarted(t, m)
				}
				if c.rules != 0 {
					m.SetRules(c.rules)
				}
				if problem := playRepeat(t, m, &now, step); problem != "" {
					t.Errorf("%s, with restarts %t: %s %s", name, restarts, step, problem)
				}
			}
		}
	}
}

func orders(cfg *api.StreamConfig) { cfg.Metadata = api.OrdersConfig("", "").Metadata }

func playRepeat(t *testing.T, m *Machine, now *int64, step string) (problem string) {
	id, payload, isSale := strings.Cut(strings.TrimRight(step, "?!"), "=")
	payload, subj, _ := strings.Cut(payload, "@")
	subj = cmp.Or(subj, "pos")
	switch {
	case step == "received" || step == "cancelled":
		apply(t, m, (&command.DeleteMsg{Seq: m.store.State().Last, Forget: step == "cancelled"}).AppendTo(nil))
	case step == "sent":
		apply(t, m, holdOf("SALES", m.store.State().Last, command.HoldFrees|command.HoldLimits))
	case step == "purge":
		apply(t, m, (&command.Purge{}).AppendTo(nil))
	case !isSale:
		d, err := time.ParseDuration(step)
		if err != nil {
			t.Fatal(err)
		}
		*now += int64(d)
	default:
		_, known := m.Known(subj, header(HeaderMsgID, id), []byte(payload), *now)
		reuses := m.Reuses(subj, header(HeaderMsgID, id), []byte(payload))
		r := apply(t, m, pub(*now, subj, payload, HeaderMsgID, id))
		if refused := r.Refused == ErrReusedID; refused != (known && reuses && m.cfg.IsCapture()) {
			return "is wrongly refused or acknowledged"
		}
		r.Duplicate = r.Duplicate || r.Refused == ErrReusedID
		switch {
		case known != r.Duplicate:
			return "is judged differently before and in the log"
		case r.Duplicate != strings.HasSuffix(step, "?"):
			return map[bool]string{true: "is dropped", false: "is stored"}[r.Duplicate]
		case r.ReusedID != strings.HasSuffix(step, "!"):
			return "is wrongly reported"
		}
	}
	return ""
}
