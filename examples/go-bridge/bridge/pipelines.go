package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strconv"
	"strings"
)

const (
	wordsMax     = 1 << 20
	wordBytesMax = 16 << 20
	bufferBytes  = 64 << 10
	// A pipeline ends at either bound, so that a call of the store stays small.
	pipelineOperationsMax = 8192
	pipelineBytesMax      = 1 << 20
)

// Operation is a put, or else a get. For a get, execute sets Found and Value.
type Operation struct {
	IsPut bool
	Key   string
	Value []byte
	Found bool
}

// Pipelines reads the commands of one connection, and writes their replies. A pipeline is all commands that have arrived together.
type Pipelines struct {
	// Operations is the current pipeline. Next reuses the slice, but not its keys and values.
	Operations []Operation

	in  *bufio.Reader
	out *bufio.Writer
	// Whether execute has got the current pipeline from Next.
	isHandedOver bool
	// Whether a command that is neither GET nor SET follows the current pipeline, and awaits its error reply.
	hasUnknownCommand bool
	// The reason for the connection's end; nil while it is open.
	endCause error
	// The words of one command, one after the other, and the end of each in text.
	text []byte
	ends []int
}

func newPipelines(connection io.ReadWriter) *Pipelines {
	return &Pipelines{in: bufio.NewReaderSize(connection, bufferBytes), out: bufio.NewWriterSize(connection, bufferBytes)}
}

// Next answers the current pipeline, and waits for the next one. It returns false when the connection has ended.
func (p *Pipelines) Next() bool {
	if p.isHandedOver {
		p.answer()
		p.receive()
	}
	p.isHandedOver = true
	return p.endCause == nil
}

// receive waits for a pipeline with at least one operation. It returns false when the connection has ended.
func (p *Pipelines) receive() bool {
	p.isHandedOver = false
	p.Operations = p.Operations[:0]
	for p.endCause == nil && len(p.Operations) == 0 {
		p.endReplies()
		if p.endCause == nil {
			p.endCause = p.readPipeline()
		}
	}
	return p.endCause == nil
}

func (p *Pipelines) readPipeline() error {
	for size := 0; size < pipelineBytesMax && len(p.Operations) < pipelineOperationsMax; size += len(p.text) {
		if err := p.readCommand(); err != nil {
			return err
		}
		switch {
		case len(p.ends) == 2 && bytes.EqualFold(p.word(0), []byte("GET")):
			p.Operations = append(p.Operations, Operation{Key: string(p.word(1))})
		case len(p.ends) == 3 && bytes.EqualFold(p.word(0), []byte("SET")):
			value := append([]byte{}, p.word(2)...)
			p.Operations = append(p.Operations, Operation{IsPut: true, Key: string(p.word(1)), Value: value})
		default:
			p.hasUnknownCommand = true
			return nil
		}
		if p.in.Buffered() == 0 {
			return nil
		}
	}
	return nil
}

func (p *Pipelines) answer() {
	var head []byte
	for _, operation := range p.Operations {
		switch {
		case operation.IsPut:
			p.out.WriteString("+OK\r\n")
		case operation.Found:
			head = strconv.AppendInt(append(head[:0], '$'), int64(len(operation.Value)), 10)
			head = append(head, "\r\n"...)
			p.out.Write(head)
			p.out.Write(operation.Value)
			p.out.WriteString("\r\n")
		default:
			p.out.WriteString("$-1\r\n")
		}
	}
}

// fail answers each operation of the current pipeline with the error.
func (p *Pipelines) fail(err error) {
	reply := "-ERR bridge: " + strings.Join(strings.Fields(err.Error()), " ") + "\r\n"
	for range p.Operations {
		p.out.WriteString(reply)
	}
	p.endReplies()
}

// endReplies sends all replies that are due. Flush also reports the errors of earlier writes.
func (p *Pipelines) endReplies() {
	if p.hasUnknownCommand {
		p.hasUnknownCommand = false
		p.out.WriteString("-ERR unknown command\r\n")
	}
	p.endCause = p.out.Flush()
}

func (p *Pipelines) word(index int) []byte {
	if index == 0 {
		return p.text[:p.ends[0]]
	}
	return p.text[p.ends[index-1]:p.ends[index]]
}

// readCommand reads "*COUNT\r\n", and then "$LENGTH\r\nBYTES\r\n" for each word. Words may contain any byte.
func (p *Pipelines) readCommand() error {
	count, err := p.readNumber('*', wordsMax)
	if err != nil {
		return err
	}
	p.text = p.text[:0]
	p.ends = p.ends[:0]
	for len(p.ends) < count {
		length, err := p.readNumber('$', wordBytesMax)
		if err != nil {
			return err
		}
		start := len(p.text)
		p.text = append(p.text, make([]byte, length+len("\r\n"))...)
		if _, err := io.ReadFull(p.in, p.text[start:]); err != nil {
			return err
		}
		p.text = p.text[:start+length]
		p.ends = append(p.ends, len(p.text))
	}
	return nil
}

func (p *Pipelines) readNumber(mark byte, most int) (int, error) {
	line, err := p.in.ReadSlice('\n')
	if err != nil {
		return 0, err
	}
	digits := bytes.TrimSuffix(line[1:], []byte("\r\n"))
	isValid := line[0] == mark && len(digits) > 0
	number := 0
	for _, digit := range digits {
		number = 10*number + int(digit-'0')
		isValid = isValid && '0' <= digit && digit <= '9' && number <= most
	}
	if !isValid {
		return 0, fmt.Errorf("expected %c and a number up to %d, but got %q", mark, most, line)
	}
	return number, nil
}
