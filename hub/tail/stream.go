package tail

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"petiole/hub/fleet/commands"
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
)

// responseTimeout limits each request to the stream's leader.
const responseTimeout = 4 * time.Second

var errNoResponse = errors.New("the stream does not answer: see `hub status`, and try again")

// Read returns a page of one of the account's streams.
func Read(ctx context.Context, account *broker.Account, q Request) (Page, error) {
	if !subject.ValidLiteral(q.Stream) || strings.Contains(q.Stream, ".") {
		return Page{}, commands.Usage("%q is not the name of a stream, such as SALES; give a subject with --subject", q.Stream)
	}
	s := &stream{
		account: account, name: q.Stream, filter: cmp.Or(q.Subject, ">"),
		inbox: "$JSC.R." + rand.Text(), responses: make(chan *broker.Msg, 16),
	}
	if !subject.Valid(s.filter) {
		return Page{}, commands.Usage("--subject %q: accepted: a subject such as pos.sale or '*.pos.>'", q.Subject)
	}
	sub, err := account.Handle(s.inbox+".*", s.receive)
	if err != nil {
		return Page{}, err
	}
	defer sub.Close()
	page, err := read(ctx, s, q)
	if errors.Is(err, api.ErrStreamNotFound) {
		err = fmt.Errorf("account %s has no stream %q: `hub status` lists the streams, and an export creates its own at the edge's first link", account.Name(), q.Stream)
	}
	return page, err
}

// stream is a [filteredStream] that uses the JetStream API, and so reaches a leader on any node.
type stream struct {
	account      *broker.Account
	name, filter string

	inbox     string
	requests  int // numbers the reply subjects, because several nodes may answer one request
	responses chan *broker.Msg
}

func (s *stream) info(ctx context.Context) (*api.StreamInfo, error) {
	response := api.StreamInfoResponse{StreamInfo: new(api.StreamInfo)}
	err := s.request(ctx, "INFO", struct{}{}, &response)
	return response.StreamInfo, err
}

func (s *stream) next(ctx context.Context, seq uint64) (*api.StoredMsg, error) {
	var response api.MsgGetResponse
	err := s.request(ctx, "MSG.GET", api.MsgGetRequest{Seq: seq, NextFor: s.filter}, &response)
	if errors.Is(err, api.ErrNoMessageFound) {
		return nil, nil
	}
	if m := response.Message; m != nil && m.Sequence < seq { // a search would never end
		return nil, errNoResponse
	}
	return response.Message, err
}

func (s *stream) receive(m *broker.Msg) {
	select {
	case s.responses <- m.Clone():
	default:
	}
}

func (s *stream) request(ctx context.Context, op string, request any, response interface{ Head() *api.Response }) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	s.requests++
	reply := s.inbox + "." + strconv.Itoa(s.requests)
	self := &broker.ClientInfo{Account: s.account.Name(), Name: "hub tail"}
	if !s.account.Request(self, "$JS.API.STREAM."+op+"."+s.name, reply, nil, body) {
		return errNoResponse
	}
	for {
		select {
		case <-ctx.Done():
			return errNoResponse
		case m := <-s.responses:
			if string(m.Subject) != reply || json.Unmarshal(m.Data, response) != nil {
				continue
			}
			if refusal := response.Head().Error; refusal != nil {
				return fmt.Errorf("stream %s of account %s: %w", s.name, s.account.Name(), refusal)
			}
			return nil
		}
	}
}
