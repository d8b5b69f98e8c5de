package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// makeConsumer creates a consumer of stream S, or edits it: "name" is its name, the
// rest its configuration.
func makeConsumer(p *peer, args object, _ int) (string, error) {
	c := object{"durable_name": args["name"], "ack_policy": "explicit"}
	maps.Copy(c, without(args, "name"))
	a := p.request(fmt.Sprint("CONSUMER.CREATE.S.", args["name"]), object{"stream_name": "S", "config": p.resolve(c, "")})
	return plain(a), nil
}

// removeConsumer removes a consumer and forgets its deliveries. nats-server would apply their
// acknowledgements to the next consumer with that name.
func removeConsumer(p *peer, args object, _ int) (string, error) {
	p.mail.mu.Lock()
	delete(p.mail.got, fmt.Sprint(args["name"]))
	p.mail.mu.Unlock()
	return told(p.request(fmt.Sprint("CONSUMER.DELETE.S.", args["name"]), nil)), nil
}

// pauseConsumer pauses for as long as "for" says, or ends the pause.
func pauseConsumer(p *peer, args object, _ int) (string, error) {
	body := object{}
	if d, ok := args["for"]; ok {
		body["pause_until"] = p.resolve(fmt.Sprint("@now ", d), "")
	}
	return told(p.request(fmt.Sprint("CONSUMER.PAUSE.S.", args["name"]), body)), nil
}

func unpinConsumer(p *peer, args object, _ int) (string, error) {
	return told(p.request(fmt.Sprint("CONSUMER.UNPIN.S.", args["name"]), object{"group": "g"})), nil
}

// resetConsumer sets the next message to that with sequence "seq", if there is one.
func resetConsumer(p *peer, args object, _ int) (string, error) {
	a := p.request(fmt.Sprint("CONSUMER.RESET.S.", args["name"]), without(args, "name"))
	if err := a.err(); err != nil {
		return err.Error(), nil
	}
	return fmt.Sprint("next is ", a["reset_seq"]), nil
}

// subscribe subscribes to a push consumer's deliveries.
func subscribe(p *peer, args object, _ int) (string, error) {
	queue, _ := args["queue"].(string)
	if _, err := p.open(fmt.Sprint("push.", args["name"]), queue); err != nil {
		return "", err
	}
	return "", p.nc.Flush()
}

func unsubscribe(p *peer, args object, _ int) (string, error) {
	return "", p.shut(fmt.Sprint("push.", args["name"]))
}

// pull asks consumer "name" for messages: the rest is the request. It returns when
// the request has ended, unless it may wait for longer than a second.
func pull(p *peer, args object, number int) (string, error) {
	inbox := fmt.Sprintf("pull.%v.%d", args["name"], number)
	b, err := p.open(inbox, "")
	if err != nil {
		return "", err
	}
	if expires := time.Duration(numeric(args, "expires")); expires > 0 && expires < time.Second {
		args = without(args)
		args["expires"] = min(expires*time.Duration(p.stretch), time.Second)
	}
	body := text(p.resolve(without(args, "name"), ""))
	if err := p.nc.PublishRequest(fmt.Sprint("$JS.API.CONSUMER.MSG.NEXT.S.", args["name"]), inbox, []byte(body)); err != nil {
		return "", err
	}
	return p.outcome(b, args)
}

// outcome waits for the end of a pull request that does not wait for long.
func (p *peer) outcome(b *box, request object) (string, error) {
	r, err := decode[struct {
		Batch   int
		Expires time.Duration
		NoWait  bool `json:"no_wait"`
	}](request)
	if err != nil {
		return "", err
	}
	if !r.NoWait && (r.Expires == 0 || r.Expires > time.Second) {
		return "", p.nc.Flush()
	}
	if !p.mail.await(r.Expires+answerTimeout/2, func() bool { return b.ended || b.messages >= max(r.Batch, 1) }) {
		return "no end", nil
	}
	return "", nil
}

// leavePulls unsubscribes from the inboxes of a consumer's pull requests.
func leavePulls(p *peer, args object, _ int) (string, error) {
	return "", p.shut(fmt.Sprintf("pull.%v.", args["name"]))
}

// acknowledge sends "say" for a delivery of consumer "name". The index "delivery" is taken modulo
// the number of deliveries. It waits for a response unless "quiet" is set.
func acknowledge(p *peer, args object, number int) (string, error) {
	a, err := decode[struct {
		Name     string
		Delivery int
		Say      string
		Quiet    bool
	}](args)
	if err != nil {
		return "", err
	}
	p.mail.mu.Lock()
	got := slices.Clone(p.mail.got[a.Name])
	p.mail.mu.Unlock()
	if len(got) == 0 {
		return "nothing was delivered", nil
	}
	to := got[a.Delivery%len(got)].reply
	if request, next := strings.CutPrefix(a.Say, "+NXT"); next {
		inbox := fmt.Sprintf("pull.%v.%d", a.Name, number)
		b, err := p.open(inbox, "")
		if err != nil {
			return "", err
		}
		if err := p.nc.PublishRequest(to, inbox, []byte(a.Say)); err != nil {
			return "", err
		}
		if strings.Contains(request, "no_wait") {
			return p.outcome(b, object{"no_wait": true, "batch": 2})
		}
		return "", p.nc.Flush()
	}
	if a.Quiet {
		if err := p.nc.Publish(to, []byte(a.Say)); err != nil {
			return "", err
		}
		return "", p.nc.Flush()
	}
	return reply(p.nc.Request(to, []byte(a.Say), answerTimeout)), nil
}
