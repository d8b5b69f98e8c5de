package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// siteArgs are the arguments of all steps for a site.
type siteArgs struct {
	At      string // the end that the client uses
	Account string // A if it is empty
	Subject string // or an MQTT topic
	Queue   string
	Domain  string // the end whose work queue is meant
	Ask     bool   // the message has a reply subject
	QoS     byte
	Retain  bool
	Empty   bool // the message has no payload
	N       int  // selects a subscription
}

func (a siteArgs) client(e *end) *nats.Conn { return e.clients[cmp.Or(a.Account, "A")] }

// siteVerbs run step number n at the end e. Results go to site.hear.
var siteVerbs = map[string]func(s *site, e *end, a siteArgs, n int) error{
	"pair-sub": func(s *site, e *end, a siteArgs, n int) error {
		name := "sub " + strconv.Itoa(n)
		if a.Queue != "" { // any member may get the message
			name = "group " + a.Queue
		}
		sub, err := a.client(e).QueueSubscribe(a.Subject, a.Queue, func(m *nats.Msg) {
			s.hear("%s: %s %s", name, m.Subject, m.Data)
			if m.Reply != "" {
				_ = m.Respond([]byte("response")) // the caller misses it
			}
		})
		s.subs = append(s.subs, sub)
		return err
	},
	"pair-unsub": func(s *site, _ *end, a siteArgs, _ int) error {
		if len(s.subs) == 0 {
			return nil
		}
		i := max(a.N, 0) % len(s.subs)
		sub := s.subs[i]
		s.subs = slices.Delete(s.subs, i, i+1)
		return sub.Unsubscribe()
	},
	"pair-pub": func(s *site, e *end, a siteArgs, n int) error {
		nc, m := a.client(e), &nats.Msg{Subject: a.Subject, Data: []byte(strconv.Itoa(n))}
		if a.Ask {
			m.Reply = nc.NewInbox()
			_, err := nc.Subscribe(m.Reply, func(m *nats.Msg) {
				if len(m.Data) > 0 { // "no responders" depends on what each end knows of the other's imports
					s.hear("caller: %s", m.Data)
				}
			})
			if err == nil {
				err = s.barrier()
			}
			if err != nil {
				return err
			}
		}
		return nc.PublishMsg(m)
	},
	"pair-store": func(s *site, e *end, a siteArgs, n int) error {
		var ack struct {
			Stream, Domain string
			Seq            uint64
		}
		err := askJSON(e, "jobs."+a.Domain, strconv.Itoa(n), &ack)
		s.hear("stored: %v %v", ack, err)
		return nil
	},
	"pair-fetch": func(s *site, e *end, a siteArgs, _ int) error {
		nc := e.clients["A"]
		sub, err := nc.SubscribeSync(nc.NewInbox())
		if err == nil {
			err = s.barrier()
		}
		if err == nil {
			err = nc.PublishRequest(fmt.Sprintf("$JS.%s.API.CONSUMER.MSG.NEXT.JOBS.%[1]s", a.Domain), sub.Subject, []byte(`{"batch":1,"no_wait":true}`))
		}
		if err != nil {
			return err
		}
		switch m, err := sub.NextMsg(answerTimeout); {
		case err != nil:
			s.hear("fetched: %v", err)
		case m.Reply == "":
			s.hear("fetched: status %s", m.Header.Get("Status"))
		default:
			meta, err := m.Metadata()
			if err != nil {
				return err
			}
			s.hear("fetched: %s %s, %v, delivery %d", m.Subject, m.Data, meta.Sequence, meta.NumDelivered)
			s.held = append(s.held, m)
		}
		return nil // the subscription stays, because an acknowledgement needs it
	},
	"pair-ack": func(s *site, e *end, _ siteArgs, _ int) error {
		if len(s.held) > 0 {
			s.hear("acknowledged: %v", s.held[0].AckSync(nats.AckWait(answerTimeout)))
			s.held = s.held[1:]
		}
		for _, domain := range ends {
			var info struct {
				Held int `json:"num_ack_pending"`
				Left int `json:"num_pending"`
			}
			err := askJSON(e, fmt.Sprintf("$JS.%s.API.CONSUMER.INFO.JOBS.%[1]s", domain), "", &info)
			s.hear("jobs at the %s: %+v %v", domain, info, err)
		}
		return nil
	},
	"pair-mqtt": func(s *site, e *end, a siteArgs, n int) error {
		payload := strconv.Itoa(n)
		if a.Empty {
			payload = ""
		}
		if err := await(e.device.Publish(a.Subject, a.QoS, a.Retain, payload)); err != nil {
			return err
		}
		// A nats-server delivers from its stream, later than the barrier.
		err := await(e.device.Publish("m/end", 1, false, "end"))
		for end := time.Now().Add(answerTimeout); s.count("m/end end") < len(ends) && time.Now().Before(end); {
			time.Sleep(pollInterval)
		}
		return err
	},
	"pair-retained": func(s *site, e *end, _ siteArgs, _ int) error {
		c, err := s.subscribeMQTT(e, "late", "m/#")
		if err != nil {
			return err
		}
		defer c.Disconnect(100)
		time.Sleep(s.rest)
		return await(c.Unsubscribe("m/#"))
	},
	"pair-restart": func(s *site, e *end, _ siteArgs, _ int) error {
		e.device.Disconnect(100)
		_ = e.proc.Stop(rig.StopTimeout) // nats-server exits with 1
		if err := s.start(e); err != nil {
			return err
		}
		err := s.barrier()
		time.Sleep(s.rest) // the new subscription of the device gets the retained messages
		return err
	},
}

func askJSON(e *end, subject, body string, into any) error {
	m, err := e.clients["A"].Request(subject, []byte(body), answerTimeout)
	if err != nil {
		return err
	}
	if code := errorCode.Find(m.Data); code != nil {
		return fmt.Errorf("refused: %s", code)
	}
	return json.Unmarshal(m.Data, into)
}

// drawSite returns the steps of a seed for a site.
func drawSite(seed uint64, n int) (steps []step) {
	r := rand.New(rand.NewPCG(seed, 0))
	one := func(list ...string) string { return list[r.IntN(len(list))] }
	subjects := []string{"plain.", "hub.event.", "leaf.event.", "hub.service.", "leaf.service."}
	r.Shuffle(len(subjects), func(i, j int) { subjects[i], subjects[j] = subjects[j], subjects[i] })
	subjects = subjects[:2] // few, so that publishers meet subscribers
	for range n {
		verb, args := "", object{"at": one(ends...)}
		switch account, k := one(siteAccounts...), r.IntN(40); {
		case k < 10:
			verb, args["account"], args["subject"] = "sub", account, one(subjects...)+one("x", "*", ">")
			if r.IntN(2) == 0 {
				args["queue"] = account + one("1", "2") // equal names in two accounts are a listed difference
			}
		case k < 12:
			verb, args["n"] = "unsub", r.IntN(10)
		case k < 25:
			verb, args["account"], args["subject"], args["ask"] = "pub", account, one(subjects...)+one("x", "x", "y"), r.IntN(2) == 0
		case k < 28:
			verb, args["domain"] = "store", one(ends...)
		case k < 31:
			verb, args["domain"] = "fetch", one(ends...)
		case k < 33:
			verb = "ack"
		case k < 37:
			verb, args["subject"], args["qos"], args["retain"], args["empty"] = "mqtt", one("m/a", "m/b.c"), r.IntN(2), r.IntN(2) == 0, r.IntN(5) == 0
		case k < 39:
			verb = "retained"
		default:
			verb = "restart"
		}
		steps = append(steps, step{"pair-" + verb, args})
	}
	return inJSON(steps)
}
