package scenario_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/hub/periods"
	"petiole/internal/base/health"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// auditedPlant is an audited head office, and a plant with one gateway. The plant has not joined yet.
type auditedPlant struct {
	*audited
	plant   *audited // it has no sink
	gateway *scenario.Machine
}

func runAuditedPlant(t *testing.T, nodes []string, script func(*scenario.Site, *auditedPlant)) {
	runAudited(t, []string{"office"}, func(s *scenario.Site, a *audited) {
		p := &auditedPlant{audited: a, plant: &audited{archive: a.archive, hubs: s.Hubs("", nodes...)}}
		p.addStream(&nats.StreamConfig{Name: "SALES", Replicas: len(nodes)})
		p.gateway = p.plant.join(s.Edge("", "gw"))
		script(s, p)
	})
}

func (p *auditedPlant) addStream(c *nats.StreamConfig) {
	js := p.js(p.plant.hubs[0])
	p.s.Await("add "+c.Name, func() error {
		_, err := js.AddStream(c)
		return err
	})
}

// export lets the plant join with one export to SALES.
func (p *auditedPlant) export(x plan.Export) {
	x.To = "SALES"
	token, err := p.hubs[0].Invite("plant", registry.Rights{Exports: []plan.Export{x}})
	p.s.Must("invite the plant", err)
	p.s.Must("join the plant", p.plant.hubs[0].Join(token))
}

// wantAtOnce asks head office once about its stream.
func (p *auditedPlant) wantAtOnce(within completeness.Interval, want string) completeness.Shop {
	p.s.T.Helper()
	var r completeness.Report
	p.s.Must("reconcile", p.hubs[0].Do(completeness.ReportCommand, completeness.Request{Interval: within, AtHub: true, Fresh: true}, &r))
	if len(r.Blocks) != 1 || worstStates(r.Blocks[0].Shops, within) != want {
		p.s.T.Fatalf("got %+v, want %s", r, want)
	}
	return r.Blocks[0].Shops[0]
}

func (p *auditedPlant) wantAlarms(lost uint64, want ...health.Code) {
	p.s.T.Helper()
	p.s.Await("the plant's alarms", func() error {
		r, err := p.hubs[0].Edges()
		p.s.Must("list the edges", err)
		e := r.Edges[0]
		if e.Below == nil || e.Below.Lost.Msgs != lost || !slices.EqualFunc(e.Conditions.Failing(), want, func(c health.Condition, code health.Code) bool { return c.Code == code }) {
			return fmt.Errorf("got %+v and %v", e.Below, e.Conditions)
		}
		return nil
	})
}

func TestPeriodsCoverTheEdgesOfASite(t *testing.T) {
	for _, nodes := range [][]string{{"plant"}, {"a", "b", "c"}} {
		t.Run(fmt.Sprint(len(nodes), " nodes"), func(t *testing.T) {
			runAuditedPlant(t, nodes, func(s *scenario.Site, p *auditedPlant) {
				before := p.sell(p.gateway)
				p.export(plan.Export{Stream: "SALES"})
				p.want(before, "plant complete", 1)
				p.wantAtOnce(p.sell(p.gateway), "plant complete")
				p.wantAlarms(0)

				s.Cut(p.gateway, p.plant.hubs...)
				day := p.sell(p.gateway)
				p.wantAlarms(0, health.EdgesBelow)
				if shop := p.wantAtOnce(day, "plant waiting"); shop.Delay.Text != "its edge gw: no link" || !shop.Site {
					s.T.Errorf("got %+v", shop)
				}
				for _, node := range p.plant.hubs {
					node.Stop()
					p.wantAtOnce(day, "plant waiting")
					node.Start()
					p.wantAtOnce(day, "plant waiting")
				}
				p.wantAtOnce(before, "plant complete")
				s.Net.Heal()
				p.want(day, "plant complete", 3)

				s.Cut(p.gateway, p.plant.hubs...)
				time.Sleep(scenario.Patience)
				day = p.sell(p.gateway)
				s.Must("purge", p.js(p.gateway).PurgeStream("EXPORT_SALES"))
				s.Net.Heal()
				p.want(day, "plant gap", 3)
				p.wantAlarms(1, health.LostBelow, health.EdgesBelow)
				p.hubs[0].Stop()
				p.hubs[0].Start()
				p.wantAlarms(1, health.LostBelow, health.EdgesBelow)
				p.plant.closeGaps(day)
				p.want(day, "plant closed", 3)
				p.wantAlarms(1)
				p.hubs[0].Stop()
				p.hubs[0].Start()
				p.want(day, "plant closed", 3)
				p.wantAlarms(1)
				p.wantAtOnce(before, "plant complete")
			})
		})
	}
}

func TestPeriodsOfASiteByItsExport(t *testing.T) {
	for name, c := range map[string]struct {
		export plan.Export
		stream *nats.StreamConfig
		want   string
	}{
		"its own clients":     {plan.Export{Subjects: []string{"till.>"}}, nil, "plant complete"},
		"the edges' subjects": {plan.Export{Subjects: []string{"pos.>"}}, nil, "plant unknown"},
		"a source":            {plan.Export{Stream: "ALL"}, &nats.StreamConfig{Name: "ALL", Sources: []*nats.StreamSource{{Name: "SALES"}}}, "plant unknown"},
		"a purged stream":     {plan.Export{Stream: "SALES"}, nil, "plant unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			runAuditedPlant(t, []string{"plant"}, func(s *scenario.Site, p *auditedPlant) {
				day := p.sell(p.gateway)
				if c.export.Stream == "SALES" {
					s.Must("purge", p.js(p.plant.hubs[0]).PurgeStream("SALES"))
				} else if c.stream != nil {
					p.addStream(c.stream)
				}
				p.export(c.export)
				p.wantAtOnce(day, c.want)
			})
		})
	}
}

func TestSiteExportsItsEdgesStreamBySubject(t *testing.T) {
	runAuditedPlant(t, []string{"plant"}, func(s *scenario.Site, p *auditedPlant) {
		before, js := p.sell(p.gateway), p.js(p.plant.hubs[0])
		info, err := js.StreamInfo("SALES")
		s.Must("look at SALES", err)
		info.Config.Subjects = []string{"pos.>"}
		_, err = js.UpdateStream(&info.Config)
		s.Must("give SALES the subjects", err)
		p.export(plan.Export{Subjects: []string{"pos.>"}})
		p.want(before, "plant complete", 1)
		s.Cut(p.gateway, p.plant.hubs...)
		day := p.sell(p.gateway)
		p.wantAtOnce(day, "plant waiting")
		s.Net.Heal()
		p.want(day, "plant complete", 2)
	})
}

func TestPeriodsOfARestoredSite(t *testing.T) {
	runAuditedPlant(t, []string{"plant"}, func(s *scenario.Site, p *auditedPlant) {
		plant := p.plant.hubs[0]
		p.export(plan.Export{Stream: "SALES"})
		p.wantAtOnce(p.sell(p.gateway), "plant complete")
		backup, err := plant.Backup()
		s.Must("back up", err)
		newer := p.plant.join(s.Edge("", "newer"))
		before := p.sell(newer)
		p.want(before, "plant complete", 2)
		plant.Kill()
		plant.Restore(backup)
		plant.Start()
		time.Sleep(scenario.Patience)
		p.wantAtOnce(before, "plant complete")

		day := completeness.Interval{Since: time.Now(), Until: p.sell(newer).Until}
		p.wantAtOnce(day, "plant waiting") // while the forgotten gateway dials
		newer.Stop()
		time.Sleep(5 * time.Minute)
		p.wantAtOnce(day, "plant gap")
		s.Must("close", p.hubs[0].Do(periods.CloseCommand, periods.CloseRequest{Reason: "it is scrapped"}, &periods.CloseResult{}))
		p.wantAtOnce(completeness.Interval{Since: time.Now(), Until: p.sell(p.gateway).Until}, "plant complete")
	})
}

func TestSiteWithoutEdgesAnswersUntilItLeaves(t *testing.T) {
	runAudited(t, []string{"office"}, func(s *scenario.Site, a *audited) {
		shop := a.join(s.Hubs("", "shop")[0])
		before := a.sell(shop)
		a.want(before, "shop complete", 1)
		time.Sleep(time.Minute)
		day := completeness.Interval{Until: time.Now()}
		s.Must("leave", shop.Leave(false))
		a.want(before, "shop complete", 1)
		a.want(day, "shop waiting", 1)
	})
}
