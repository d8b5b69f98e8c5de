package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// configOf returns a stream configuration from a step's arguments. The name defaults to S, and the
// subjects to s.>.
func configOf(args object) object {
	c := object{"name": "S", "subjects": []string{"s.>"}}
	maps.Copy(c, args)
	return c
}

func makeStream(p *peer, args object, _ int) (string, error) {
	c := configOf(args)
	end := time.Now().Add(answerTimeout)
	for {
		a := p.request(fmt.Sprint("STREAM.CREATE.", c["name"]), c)
		// Retry on error 10049, because nats-server refuses a name while it is still deleting an
		// earlier stream of that name.
		if said := plain(a); !strings.HasPrefix(said, "error 10049") || time.Now().After(end) {
			return said, nil
		}
		time.Sleep(pollInterval)
	}
}

func editStream(p *peer, args object, _ int) (string, error) {
	c := configOf(args)
	return plain(p.request(fmt.Sprint("STREAM.UPDATE.", c["name"]), c)), nil
}

// purge purges the test stream. args is the request's body.
func purge(p *peer, args object, _ int) (string, error) {
	return told(p.request("STREAM.PURGE.S", args)), nil
}

// deleteMessage deletes a message of the test stream. args is the request's body.
func deleteMessage(p *peer, args object, _ int) (string, error) {
	return told(p.request("STREAM.MSG.DELETE.S", args)), nil
}

// awaitGone waits until the message with sequence "seq" has expired.
func awaitGone(p *peer, args object, _ int) (string, error) {
	for end := time.Now().Add(answerTimeout); time.Now().Before(end); time.Sleep(pollInterval) {
		if p.request("STREAM.MSG.GET.S", args).err() != nil {
			return "", nil
		}
	}
	return "it is still there", nil
}

// getMessage requests a stored message of the test stream. args is the request's body.
func getMessage(p *peer, args object, _ int) (string, error) {
	a := p.request("STREAM.MSG.GET.S", p.resolve(args, ""))
	if m := a.part("message"); m != nil {
		if h, ok := m["hdrs"].(string); ok {
			var raw []byte
			if err := json.Unmarshal([]byte(text(h)), &raw); err != nil {
				return "", err
			}
			m["hdrs"] = rawHeaderText(raw)
		}
		delete(m, "time")
	}
	return told(a), nil
}

// directGet sends a direct get for one or many messages. The argument "of" is a subject to append
// to the stream's name, and "body" is the request.
func directGet(p *peer, args object, number int) (string, error) {
	a, err := decode[struct {
		Of   string
		Body object
	}](args)
	if err != nil {
		return "", err
	}
	subject := "$JS.API.DIRECT.GET.S"
	if a.Of != "" {
		subject += "." + a.Of
	}
	var body []byte
	if a.Body != nil {
		body = []byte(text(p.resolve(a.Body, "")))
	}
	many := a.Body["batch"] != nil || a.Body["multi_last"] != nil
	inbox := fmt.Sprint("direct.", number)
	sub, err := p.nc.SubscribeSync(inbox)
	if err != nil {
		return "", err
	}
	defer func() { _ = sub.Unsubscribe() }()
	if err := p.nc.PublishRequest(subject, inbox, body); err != nil {
		return "", err
	}
	var lines []string
	for {
		m, err := sub.NextMsg(answerTimeout)
		if err != nil {
			return strings.Join(append(lines, err.Error()), "\n"), nil
		}
		lines = append(lines, fmt.Sprintf("%s, %d bytes", headerText(m.Header), len(m.Data)))
		if !many || m.Header.Get("Status") != "" {
			return strings.Join(lines, "\n"), nil
		}
	}
}

// message describes a message to publish. Its data is all zeros, and its header lines have the form
// "Name: value".
type message struct {
	To     string
	Size   int
	Header []string
}

func (m message) msg(p *peer) *nats.Msg {
	out := nats.NewMsg(m.To)
	out.Data = make([]byte, m.Size)
	for _, line := range m.Header {
		name, value, _ := strings.Cut(line, ": ")
		if strings.HasPrefix(value, "@") {
			value = fmt.Sprint(p.resolve(value, m.To))
		}
		out.Header[name] = append(out.Header[name], value)
	}
	return out
}

// publish sends a message to each of the given subjects in turn. If the argument "quiet" is set, it
// does not wait for responses.
func publish(p *peer, args object, _ int) (string, error) {
	a, err := decode[struct {
		To     []string
		Size   int
		Header []string
		Quiet  bool
	}](args)
	if err != nil {
		return "", err
	}
	var lines []string
	for _, to := range a.To {
		m := message{to, a.Size, a.Header}.msg(p)
		if a.Quiet {
			if err := p.nc.PublishMsg(m); err != nil {
				return "", err
			}
			continue
		}
		lines = append(lines, reply(p.nc.RequestMsg(m, answerTimeout)))
	}
	return strings.Join(lines, "\n"), p.nc.Flush()
}

// publishBatch sends the messages of an atomic batch. They are numbered from the argument "from",
// which defaults to 1. If the argument "commit" has a value, the last message commits the batch.
// publishBatch returns the last response. If the batch is refused, it returns that refusal, because
// one server may send it earlier than the other.
func publishBatch(p *peer, args object, _ int) (string, error) {
	a, err := decode[struct {
		ID       string
		From     int
		Messages []message
		Commit   string
	}](args)
	if err != nil {
		return "", err
	}
	last := ""
	for i, m := range a.Messages {
		m.Header = append([]string{"Nats-Batch-Id: " + a.ID, fmt.Sprint("Nats-Batch-Sequence: ", max(a.From, 1)+i)}, m.Header...)
		if i == len(a.Messages)-1 && a.Commit != "" {
			m.Header = append(m.Header, "Nats-Batch-Commit: "+a.Commit)
		}
		if got := reply(p.nc.RequestMsg(m.msg(p), answerTimeout)); !refused(last) {
			last = got
		}
	}
	return last, nil
}
