package monitor

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/broker"
)

// purgeSubject is where users of the system account request the deletion of all streams of an
// account.
const purgeSubject = "$JS.API.ACCOUNT.PURGE.*"

// purge deletes the streams of the account that the subject names. The deletion runs in the
// background.
func (m *Monitor) purge(msg *broker.Msg) {
	if msg.Client.Account != m.o.Account {
		msg.Decline() // decline requests from other accounts: one that imports this subject must not be able to delete any account's streams
		return
	}
	reply := bytes.Clone(msg.Reply)
	answer := func(err error) {
		doc := struct {
			api.Response
			Initiated bool `json:"initiated,omitempty"`
		}{api.Response{Type: api.TypePrefix + "account_purge_response"}, err == nil}
		if err != nil && !errors.As(err, &doc.Error) {
			doc.Error = api.ErrStreamDelete.With("err", err)
		}
		if text, err := json.Marshal(&doc); err == nil && len(reply) > 0 {
			m.acc.PublishBytes(reply, nil, nil, text)
		}
	}
	name := strings.TrimPrefix(string(msg.Subject), strings.TrimSuffix(purgeSubject, "*"))
	if strings.ContainsAny(name, `\/`) {
		answer(api.ErrStreamGeneral.With("err", "account name can not contain path separators"))
		return
	}
	m.o.Log.Info("deleting all streams of an account at the request of a system user", "account", name, "user", secret.Mask(msg.Client.User))
	m.o.Engine.PurgeAccount(name, answer)
}
