package node

import (
	"cmp"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"petiole/internal/config"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/layout"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/broker/sender"
	"petiole/node/ops/admin"
	"petiole/sync/leafnode"
)

// brokerOptions translates the configuration into the broker's options.
func brokerOptions(c *config.Config) broker.Options {
	clients, _ := divideFiles(openFiles())
	o := broker.Options{
		Host:           c.Host,
		Port:           c.Port,
		NoListen:       c.NoListen,
		ServerName:     c.ServerName,
		Tags:           c.Tags,
		Cluster:        c.ClusterName(),
		GitCommit:      Commit(),
		MaxPayload:     c.MaxPayload,
		MaxControlLine: c.MaxControlLine,
		MaxConnectLine: c.MaxConnectLine,
		MaxPending:     c.MaxPending,
		MaxConn:        min(c.MaxConnections, clients),
		MaxSubs:        c.MaxSubs,
		MaxSubTokens:   c.MaxSubTokens,
		NoHeaders:      c.NoHeaders,
		NoStall:        c.NoStall,
		ProxyProtocol:  c.ProxyProtocol,
		SenderHeaders:  c.SenderHeaders,
		PublishLimits:  sender.Limits(c.PublishLimits),
		PingInterval:   c.PingInterval,
		MaxPingsOut:    c.PingMax,
		WriteDeadline:  c.WriteDeadline,
		AuthTimeout:    c.Auth.Timeout,
		AuthToken:      c.Auth.Token,
		NoAuthUser:     c.Auth.NoAuthUser,
		Guests:         c.Auth.Guests,
		Users:          usersOf(c),
		RequireLogin:   c.Link.Clients,
		SystemAccount:  c.SystemAccount,
		JetStream:      c.JetStream.Enabled,
		Domain:         c.JetStream.Domain,
		APILevel:       jetstream.APILevel,
		Mappings:       c.Mappings,
		Advertise:      c.ClientAdvertise,
		Trace:          c.Log.Trace,
	}
	for _, a := range c.Accounts {
		o.Accounts = append(o.Accounts, broker.AccountOptions{
			Account: a.Account, Mappings: a.Mappings, MaxConn: a.MaxConn, MaxLeafs: a.MaxLeafs, MaxSubs: a.MaxSubs, MaxPayload: a.MaxPayload,
			TraceDest: a.TraceDest, TraceSampling: a.TraceSampling,
		})
	}
	if c.TLS != nil {
		o.TLS = c.TLS.Config
		o.TLSOptions = broker.TLSOptions{
			Timeout: c.TLS.Timeout, Optional: c.AllowNonTLS, First: c.TLS.First, Fallback: c.TLS.Fallback,
			// If the configuration has just one user, client certificates do not select the user.
			// The password decides, as with nats-server.
			MapUsers: c.TLS.Map && c.Auth.User == "", Pinned: c.TLS.Pinned, RateLimit: c.TLS.RateLimit,
		}
	}
	addPorts(&o, c)
	return o
}

// streamLimits returns the accounts that have JetStream, with their limits.
func streamLimits(c *config.Config) map[string]jetstream.AccountLimits {
	limits := make(map[string]jetstream.AccountLimits)
	for _, a := range c.Accounts {
		if l := a.JetStream; l != nil {
			limits[a.Name] = jetstream.AccountLimits{
				MaxMemory: l.MaxMemory, MaxStore: l.MaxStore, MaxStreams: l.MaxStreams, MaxConsumers: l.MaxConsumers, MaxAckPending: l.MaxAckPending,
				MaxMemoryStream: l.MaxMemoryStream, MaxStoreStream: l.MaxStoreStream, NeedMaxBytes: l.NeedMaxBytes,
			}
		}
	}
	return limits
}

// SocketPath returns the path of the admin socket for a configuration.
func SocketPath(c *config.Config) string {
	if c.AdminSocket != "" {
		return c.AdminSocket
	}
	return filepath.Join(c.JetStream.StoreDir, admin.SocketName)
}

// defaultStoreDir returns the store directory to use if none is configured. It is in the user's
// state directory, which survives a reboot.
func defaultStoreDir(p config.Program) (string, error) {
	state := os.Getenv("XDG_STATE_HOME")
	if !filepath.IsAbs(state) {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", errors.New("no store directory is configured and there is no home directory to choose one in; name one with -sd or jetstream { store_dir }")
		}
		state = filepath.Join(home, ".local", "state")
	}
	return filepath.Join(state, "petiole", p.String()), nil
}

// StoreDir returns the configured store directory, or the default one of program p. It refuses a
// default that would abandon a store; see [config.Config.CheckDefaultStore].
func StoreDir(p config.Program, cfg *config.Config) (string, error) {
	if cfg.JetStream.StoreDir != "" {
		return cfg.JetStream.StoreDir, nil
	}
	dir, err := defaultStoreDir(p)
	if err == nil {
		err = cfg.CheckDefaultStore(dir, hasStore)
	}
	if err != nil {
		return "", err
	}
	return dir, nil
}

// hasStore reports whether dir holds a store, or a join that has preceded the first start.
func hasStore(dir string) bool {
	return slices.ContainsFunc([]string{layout.Dir{Root: dir}.Meta(), filepath.Join(dir, config.JoinedFile)}, func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	})
}

// Check returns an error if the program would refuse cfg. It starts nothing.
func Check(p Program, cfg *config.Config) error {
	settleHosts(cfg)
	if dir, err := defaultStoreDir(p.Program); err == nil { // the service's user may have a home that this one lacks
		if err := cfg.CheckDefaultStore(dir, hasStore); err != nil {
			return err
		}
	}
	if err := cmp.Or(cfg.CheckRepeats(), p.validate(cfg)); err != nil {
		return err
	}
	_, err := broker.New(brokerOptions(cfg))
	if err == nil {
		err = leafnode.Check(leafOptions(cfg, nil, slog.New(slog.DiscardHandler)))
	}
	return Exit(ExitConfig, err)
}
