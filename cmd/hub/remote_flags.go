package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/url"
	"os"
	"os/signal"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"petiole/cmd/internal/cli"
	"petiole/internal/base/network"
)

// passwordVariable is the environment variable with the password for --hub.
const passwordVariable = "PETIOLE_PASSWORD"

// withRemote adds --hub to c and its subcommands, and returns c.
func withRemote(f *cli.Flags, c *cobra.Command) *cobra.Command {
	var address, caFile string
	c.PersistentFlags().StringVar(&address, "hub", "", "`URL` of a hub on another machine, such as https://anna@hub:8222; asks for the password unless "+passwordVariable+" is set")
	c.PersistentFlags().StringVar(&caFile, "hub-ca", "", "PEM `file` with the authority of that hub's certificate (default: the system's authorities)")
	c.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		cmd.Root().PersistentPreRun(cmd, args) // cobra runs only the nearest hook
		switch given := cmd.Flags().Changed; {
		case !given("hub") && given("hub-ca"):
			return usage("--hub-ca needs --hub")
		case !given("hub"):
			return nil
		case given("config") || given("store_dir") || given("socket"):
			return usage("-c, -sd and --socket name a hub on this machine: leave them out, or --hub")
		}
		h, err := parseHub(address)
		if err != nil {
			return err
		}
		trust, err := readAuthority(caFile)
		if err != nil {
			return err
		}
		h.transport, h.password = newTransport(trust), cmp.Or(h.password, os.Getenv(passwordVariable))
		if h.password == "" {
			h.password, err = askPassword(cmd, h)
		}
		f.Remote = h.do
		return err
	}
	return c
}

// parseHub reads the value of --hub. Its errors never quote the value, which may have a password.
func parseHub(address string) (*remoteHub, error) {
	if !strings.Contains(address, "://") {
		address = "https://" + address
	}
	u, err := url.Parse(address)
	// An @ after the host means that a password has a /, ? or #. A part of it may then pass for the host.
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.User.Username() == "" || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") {
		return nil, usage("--hub: accepted: USER@HOST:PORT, alone or as an HTTPS URL; type the password when asked, or put it in %s", passwordVariable)
	}
	if u.Scheme == "http" && !network.IsLoopback(u.Hostname()) {
		return nil, usage("--hub: http:// would send the password in plain text: use https://, or a tunnel to localhost")
	}
	password, _ := u.User.Password()
	return &remoteHub{url: &url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}, user: u.User.Username(), password: password}, nil
}

// readAuthority returns the TLS settings for the value of --hub-ca, which may be empty.
func readAuthority(file string) (*tls.Config, error) {
	trust := &tls.Config{MinVersion: tls.VersionTLS12}
	if file == "" {
		return trust, nil
	}
	pem, err := os.ReadFile(file)
	if err != nil {
		return nil, usage("--hub-ca: %w", err)
	}
	trust.RootCAs = x509.NewCertPool()
	if !trust.RootCAs.AppendCertsFromPEM(pem) {
		return nil, usage("--hub-ca %s: the file has no certificate in PEM format", file)
	}
	return trust, nil
}

// askPassword reads a password from the terminal, without echo.
func askPassword(cmd *cobra.Command, h *remoteHub) (string, error) {
	fd := int(os.Stdin.Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return "", usage("--hub needs a password, and there is no terminal to ask on: put it in %s", passwordVariable)
	}
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt)
	defer stop()
	fmt.Fprintf(cmd.ErrOrStderr(), "Password of %s at %s: ", h.user, h.url.Host)
	defer fmt.Fprintln(cmd.ErrOrStderr())
	var password []byte
	read := make(chan error, 1)
	go func() {
		var err error
		password, err = term.ReadPassword(fd)
		read <- err
	}()
	select {
	case err := <-read:
		return string(password), err
	case <-ctx.Done(): // an interrupt would otherwise leave the echo off
		return "", cmp.Or(term.Restore(fd, before), context.Cause(ctx))
	}
}
