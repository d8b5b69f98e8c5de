package pgtest

import (
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"
)

// poolerSettings gives each transaction whichever connection is free, so no session keeps its state.
const poolerSettings = `[databases]
* = host=127.0.0.1 port=%d
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = scram-sha-256
auth_file = %s
logfile = %s
pool_mode = transaction
server_round_robin = 1
min_pool_size = 2
server_login_retry = 1
`

// pooler is a PgBouncer in front of a server.
type pooler struct {
	cmd  *exec.Cmd
	port int
}

// StartPooler starts PgBouncer. From then on, [Server.URL] leads through it.
func (s *Server) StartPooler() error {
	program, err := exec.LookPath("pgbouncer")
	if err != nil {
		program = "/usr/sbin/pgbouncer" // Debian's is only in root's PATH
	}
	port, err := freePort()
	if err != nil {
		return err
	}
	users, err := s.WriteFile("pooler-users", fmt.Appendf(nil, "%q %q\n", User, Password))
	if err != nil {
		return err
	}
	settings, err := s.WriteFile("pooler.ini", fmt.Appendf(nil, poolerSettings, s.Port, port, users, filepath.Join(s.Dir, "pooler-log")))
	if err != nil {
		return err
	}
	cmd := exec.Command(program, settings)
	cmd.Dir, cmd.SysProcAttr = s.Dir, attributes()
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("%w; install PgBouncer, as with apt-get install pgbouncer", err)
	}
	s.pooler = &pooler{cmd, port}
	for deadline := time.Now().Add(startTimeout); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		var conn net.Conn
		if conn, err = net.Dial("tcp", "127.0.0.1:"+strconv.Itoa(port)); err == nil {
			return conn.Close()
		}
	}
	return fmt.Errorf("PgBouncer is not ready after %v: %w", startTimeout, err)
}

func (p *pooler) stop() {
	_ = p.cmd.Process.Kill() // fails only if it has ended
	_ = p.cmd.Wait()
}
