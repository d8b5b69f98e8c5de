package node

import (
	"encoding/json"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
	"petiole/node/access/caller"
	"petiole/node/access/operator"
)

// mqttGrants implements [mqtt.Grants]. A session keeps the claims of its user's JWTs. It does not keep their
// signatures, so a store or a backup has no bearer token.
type mqttGrants struct {
	operator *operatorMode // nil: only an auth callout grants logins, and only their expiry is known
}

func (g mqttGrants) Of(adm *broker.Admission) (grant mqttsession.Grant, ok bool) {
	var claims []*jwt.UserClaims
	granted, presented := caller.Granted(adm)
	if u, _, err := operator.ReadUser(presented); err == nil && g.operator != nil {
		claims = append(claims, u)
	}
	if granted != nil {
		claims = append(claims, granted)
	}
	for _, u := range claims {
		if u.Expires != 0 && (grant.Expires == 0 || u.Expires < grant.Expires) {
			grant.Expires = u.Expires
		}
	}
	if len(claims) > 0 && g.operator != nil {
		text, _ := json.Marshal(claims) // cannot fail: they were decoded from JSON
		grant.Claims = string(text)
	}
	return grant, len(claims) > 0
}

func (g mqttGrants) User(text string) (user *broker.User, known bool) {
	var claims []*jwt.UserClaims
	if g.operator == nil || json.Unmarshal([]byte(text), &claims) != nil {
		return nil, false
	}
	return g.operator.Recheck(claims)
}

// watchGrants applies each change of an operator's account to the sessions whose clients are away.
func (n *Node) watchGrants() {
	if n.operator == nil {
		return
	}
	n.Broker.WatchLogins(func(account string) {
		if n.operator.CallsOut(account) {
			account = ""
		}
		n.Engine.ReviewSessions(account)
	})
}
