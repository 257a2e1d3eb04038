import NIOCore
import Protocol
import Testing

@testable import LocalBroker

@Suite("The record of a message")
struct MessageRecordTests {
    @Test(
        "a message record keeps its topic, payload, properties, QoS, flags and times through a round trip",
        arguments: [QoS.atMostOnce, .atLeastOnce, .exactlyOnce],
        [false, true]
    )
    func roundTrip(qos: QoS, retain: Bool) {
        for (properties, expiry, stamp) in [([], 0, 0), ([1, 1], 5, 0), (Array(repeating: 3, count: 200), 0, 9)]
            as [([UInt8], UInt64, UInt64)]
        {
            var buffer = ByteBuffer()
            withMessage(
                topic: "t",
                payload: "p",
                properties: properties,
                qos: qos,
                retain: retain,
                expiry: expiry,
                stamp: stamp
            ) { message in
                MessageRecord.append(message, qos: qos, to: &buffer)
                #expect(buffer.readableBytes == MessageRecord.size(of: message))
            }
            buffer.withUnsafeReadableBytes { bytes in
                guard let read = MessageRecord.read(bytes) else {
                    Issue.record("not readable")
                    return
                }
                #expect(read.topicText == "t")
                #expect(read.payloadText == "p")
                #expect(Array(read.properties) == properties)
                #expect(read.qos == qos)
                #expect(read.retain == retain)
                #expect(read.expiry == expiry)
                #expect(read.stamp == stamp)
            }
        }
    }

    @Test("shifting the expiry times in a buffer of message records changes only the records that have an expiry")
    func shiftedExpiry() {
        var buffer = ByteBuffer()
        let messages: [(expiry: UInt64, stamp: UInt64)] = [(5_000, 0), (0, 0), (7_000, 9), (0, 9), (100, 0)]
        for message in messages {
            withMessage(topic: "t", payload: "p", expiry: message.expiry, stamp: message.stamp) {
                MessageRecord.appendWithLength($0, qos: .atLeastOnce, to: &buffer)
            }
        }
        MessageRecord.shiftExpiry(in: &buffer, by: -1_000)
        var read: [UInt64] = []
        buffer.withUnsafeReadableBytes { bytes in
            _ = MessageRecord.forEach(in: bytes) {
                read.append($0.expiry)
                #expect($0.topicText == "t" && $0.payloadText == "p")
            }
        }
        #expect(read == [4_000, 0, 6_000, 0, 1])
        // Malformed data is left unchanged.
        var torn = ByteBuffer(bytes: [0x7F, 0x30, 0, 0])
        MessageRecord.shiftExpiry(in: &torn, by: 5)
        #expect(torn == ByteBuffer(bytes: [0x7F, 0x30, 0, 0]))
    }

    @Test("a message record's share group filters, key and hop count survive a round trip")
    func groups() throws {
        var names = ByteBuffer()
        NamedGroups.begin(key: 0x0102_0304, hops: 2, in: &names)
        for filter in ["$share/g/t", "$share/h/#"] { NamedGroups.add(octets(filter), to: &names) }
        var record = ByteBuffer()
        names.withUnsafeReadableBytes { names in
            withMessage(topic: "t", payload: "p", properties: [1, 1], expiry: 5) { message in
                var message = message
                message.groups = names
                MessageRecord.append(message, qos: .atLeastOnce, to: &record)
                #expect(record.readableBytes == MessageRecord.size(of: message))
            }
        }
        let bytes = Array(record.readableBytesView)
        #expect(bytes[0] == 0b1001_1001)
        #expect(Array(bytes[9..<17]) == [29, 1, 2, 3, 4, 2, 0, 10])
        for count in 0..<40 { #expect(bytes[..<count].withUnsafeBytes { MessageRecord.read($0) } == nil) }
        try bytes.withUnsafeBytes { bytes in
            let message = try #require(MessageRecord.read(bytes))
            #expect(message.topicText == "t")
            #expect(message.payloadText == "p")
            let groups = try #require(NamedGroups(message.groups))
            #expect(groups.key == 0x0102_0304)
            #expect(groups.hops == 2)
            #expect(groups.filters == [octets("$share/g/t"), octets("$share/h/#")])
        }
        // A filter whose length exceeds the data is ignored.
        ([0, 0, 0, 0, 1, 0, 3, 65, 66] as [UInt8]).withUnsafeBytes { bytes in
            #expect(NamedGroups(bytes)?.filters == [])
        }
        ([0, 0, 0, 1] as [UInt8]).withUnsafeBytes { #expect(NamedGroups($0)?.key == nil) }
    }

    @Test("a message record that is truncated or has unknown flags is rejected without reading past its end")
    func corruption() {
        var buffer = ByteBuffer()
        withMessage(topic: "topic", payload: "", properties: [1, 1], expiry: 1, stamp: 1) {
            MessageRecord.append($0, qos: .exactlyOnce, to: &buffer)
        }
        let whole = Array(buffer.readableBytesView)
        for count in 0..<whole.count {
            #expect(whole[..<count].withUnsafeBytes { MessageRecord.read($0) } == nil, "\(count) bytes")
        }
        for flags in [0x03, 0x40, 0x80] as [UInt8] {
            let corrupt = [flags] + whole[1...]
            #expect(corrupt.withUnsafeBytes { MessageRecord.read($0) } == nil)
        }
    }

    @Test("a message's remaining expiry is rounded up to whole seconds, and is 0 once it has expired")
    func expiry() {
        withMessage(expiry: 10_500) { message in
            #expect(message.remainingExpiry(nowMilliseconds: 0) == 11)
            #expect(message.remainingExpiry(nowMilliseconds: 10_499) == 1)
            #expect(message.remainingExpiry(nowMilliseconds: 10_500) == 0)
        }
        withMessage { #expect($0.remainingExpiry(nowMilliseconds: 1) == nil) }
    }
}

@Suite("The buffer of messages for another shard")
struct CrossShardBufferTests {
    @Test("the cross-shard buffer returns each message in order, with its publisher and its receivers")
    func walk() {
        var buffer = CrossShardBuffer()
        for index in 0..<3 {
            buffer.begin(publisher: UInt64(index))
            for slot in 0...index {
                buffer.add(
                    CrossShardBuffer.Receiver(
                        slot: UInt32(slot),
                        kind: .session,
                        qos: .atLeastOnce,
                        retainAsPublished: slot == 1,
                        subscriptionIdentifier: 7
                    )
                )
            }
            withMessage(payload: "\(index)") { buffer.finish($0) }
        }
        var seen: [(String, [UInt32])] = []
        CrossShardBuffer.forEach(in: buffer.take()) { message, receivers, publisher in
            #expect(message.payloadText == "\(publisher)")
            let all = (0..<(receivers.count / CrossShardBuffer.receiverSize)).map {
                CrossShardBuffer.receiver($0, in: receivers)
            }
            #expect(all.allSatisfy { $0.kind == .session && $0.qos == .atLeastOnce && $0.subscriptionIdentifier == 7 })
            #expect(all.map(\.retainAsPublished) == all.map { $0.slot == 1 })
            seen.append((message.payloadText, all.map(\.slot)))
        }
        #expect(seen.map(\.0) == ["0", "1", "2"])
        #expect(seen.map(\.1) == [[0], [0, 1], [0, 1, 2]])
        #expect(buffer.isEmpty)
    }
}
