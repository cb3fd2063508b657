// A program with cgo, in which C code comes before that of Go.
package main

// #include <unistd.h>
import "C"

var balance int

//go:noinline
func deposit() { balance++ }

func main() {
	println("ready")
	for {
		deposit()
		C.usleep(2000)
	}
}
