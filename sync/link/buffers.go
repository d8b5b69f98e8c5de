package link

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
)

// wantBuffer is how many octets the system should keep of what has arrived on a socket
// and has not been read yet, or is to be sent. It is what quic-go asks for.
const wantBuffer = 7 << 20

// quietQUIC keeps quic-go from writing to standard error what tellBuffers logs.
var quietQUIC = sync.OnceFunc(func() {
	const name = "QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING"
	if _, set := os.LookupEnv(name); !set {
		_ = os.Setenv(name, "true") // it fails for malformed names only
	}
})

// tellBuffers logs that the system gives a socket smaller buffers than wanted.
func tellBuffers(log *slog.Logger, level slog.Level, conn net.PacketConn) {
	sock, ok := conn.(*net.UDPConn)
	if !ok {
		return
	}
	receive, send, ok := buffers(sock)
	if !ok || receive >= wantBuffer && send >= wantBuffer {
		return
	}
	log.Log(context.Background(), level, "the system's buffers for UDP are small: what arrives all at once is lost in part, and sent again; raise their limits",
		"receive", receive, "send", send, "want", wantBuffer,
		"remedy", fmt.Sprintf("sysctl -w net.core.rmem_max=%d net.core.wmem_max=%[1]d", wantBuffer))
}
