package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// makeConsumer creates or edits a consumer of the stream S. The argument "name" is the consumer's
// name, and the other arguments are its configuration.
func makeConsumer(p *peer, args object, _ int) (string, error) {
	c := object{"durable_name": args["name"], "ack_policy": "explicit"}
	maps.Copy(c, without(args, "name"))
	a := p.request(fmt.Sprint("CONSUMER.CREATE.S.", args["name"]), object{"stream_name": "S", "config": p.resolve(c, "")})
	return plain(a), nil
}

// removeConsumer deletes a consumer, and makes the client forget its deliveries. Otherwise the
// client could acknowledge them later, and nats-server would apply that to the next consumer with
// the same name.
func removeConsumer(p *peer, args object, _ int) (string, error) {
	p.mail.mu.Lock()
	delete(p.mail.got, fmt.Sprint(args["name"]))
	p.mail.mu.Unlock()
	return told(p.request(fmt.Sprint("CONSUMER.DELETE.S.", args["name"]), nil)), nil
}

// pauseConsumer pauses a consumer for the duration in the argument "for". Without a duration it
// ends the pause.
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

// resetConsumer resets a consumer. If the argument "seq" is given, delivery resumes at that stream
// sequence.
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

// pull sends a pull request to the consumer in the argument "name". The other arguments are the
// request. pull waits for the request to end, unless the request may stay open for longer than a
// second.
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

// outcome waits for the end of a pull request that has no_wait or expires within a second. It does
// not wait for other requests.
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

// acknowledge responds to a message that a consumer has delivered. The argument "name" is the
// consumer, and "say" is the text to send. The argument "delivery" selects the message, modulo the
// number of deliveries. acknowledge waits for the server's response unless "quiet" is set.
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
