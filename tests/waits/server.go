// A server that waits in each of Go's ways, one for each connection, and prints the times as waits.c does.
package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"syscall"
	"time"
)

const length = 2 * time.Second

var waits = map[string]func(net.Conn){
	"sleep":  func(net.Conn) { time.Sleep(length) },
	"ticker": func(net.Conn) { <-time.Tick(length) },
	"context": func(net.Conn) {
		timeout, cancel := context.WithTimeout(context.Background(), length)
		defer cancel()
		<-timeout.Done()
	},
	"read-deadline": func(connection net.Conn) {
		check(connection.SetReadDeadline(time.Now().Add(length)))
		_, _ = connection.Read(make([]byte, 1))
	},
	"system-call": func(net.Conn) {
		left := syscall.NsecToTimespec(int64(length))
		for syscall.Nanosleep(&left, &left) == syscall.EINTR {
		}
	},
	"child": func(net.Conn) { check(exec.Command("sleep", "2").Run()) },
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func uptime() (seconds float64) {
	text, err := os.ReadFile("/proc/uptime")
	check(err)
	_, err = fmt.Sscan(string(text), &seconds)
	check(err)
	return seconds
}

func main() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	var clients []net.Conn
	for name, wait := range waits {
		client, err := net.Dial("tcp", listener.Addr().String())
		check(err)
		clients = append(clients, client)
		connection, err := listener.Accept()
		check(err)
		go func() {
			defer connection.Close()
			real, own := uptime(), time.Now()
			wait(connection)
			fmt.Fprintln(connection, "wait", "go-"+name, time.Since(own).Seconds(), uptime()-real)
		}()
	}
	for _, client := range clients {
		reply, err := io.ReadAll(client)
		check(err)
		fmt.Print(string(reply))
	}
}
