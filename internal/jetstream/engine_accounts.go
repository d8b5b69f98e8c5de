package jetstream

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
)

// RegisterAccount makes the engine respond to an account's JetStream requests. The response is an
// error until JetStream is enabled for the account.
func (e *Engine) RegisterAccount(b *broker.Account) { e.accounts.Add(b) }

// SetAccounts sets which accounts have JetStream enabled. [broker.GlobalAccount] always has it. An
// account that is not listed keeps its streams, but they accept no messages.
func (e *Engine) SetAccounts(limits map[string]AccountLimits) { e.accounts.SetAll(limits) }

// SetAccount sets one account's limits. Nil disables its JetStream.
func (e *Engine) SetAccount(name string, limits *AccountLimits) { e.accounts.Set(name, limits) }

// Serves reports whether the account has JetStream.
func (e *Engine) Serves(account string) bool { return e.accounts.Enabled(account) }

// Accounts returns the sorted names of the accounts that have JetStream.
func (e *Engine) Accounts() []string { return e.accounts.Names() }

// Usage returns an account's usage and limits, or nil if it has no JetStream.
func (e *Engine) Usage(account string) *api.AccountInfo {
	a := e.accounts.Get(account)
	if !a.Enabled() {
		return nil
	}
	return e.streams.count(a.Info(), a)
}

// Total returns the usage of all accounts.
func (e *Engine) Total() *api.AccountInfo { return e.streams.count(e.accounts.Total(), nil) }

// SetLimits changes Options.MaxMemory and MaxStore. Stored messages stay, even above the limits.
func (e *Engine) SetLimits(memory, store int64) { e.accounts.Quota.Set(memory, store) }

// ExceededLimit names the server limit that currently refuses messages, or returns "".
func (e *Engine) ExceededLimit() string { return e.accounts.Quota.Exceeded() }

// FullAccounts names the accounts whose own limits currently refuse messages.
func (e *Engine) FullAccounts() []string { return e.accounts.Full() }

// PurgeAccount deletes all streams of an account, including offline ones, even if the account no
// longer has JetStream. It calls done when all are deleted, or with the first error.
func (e *Engine) PurgeAccount(name string, done func(error)) {
	if !e.life.Go(func() { done(e.admin.removeAll(name)) }) {
		done(ErrClosed)
	}
}
