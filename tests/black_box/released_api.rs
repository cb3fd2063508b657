//! Every public path of the first release. This file stops compiling when one of them disappears.

#![expect(unused_imports, reason = "resolving the imports is the test")]

const _: () = {
    {
        use ordeal_client::{
            ATTEMPT_TIMEOUT_DEFAULT, Behind, CONTROLLER, CasAnswer, Client, ClientConfig, ClientError,
            DEADLINE_DEFAULT, Done, Got, LinkError, OPERATIONS_MAX, Operation, Pipeline, Prefer, Told, Tries,
            TxnAnswer, Watch, Written, members_of, status, welcome,
        };
    }
    {
        use ordeal_client::cli::{Exit, KvArgs, execute, run};
    }
    {
        use ordeal_client::wire::{
            ADDRESS_BYTES_MAX, AdminChange, Answer, CHANGES_BYTES_MAX, Cause, Change, ClusterId, CommandId,
            Configuration, Decision, DecodeError, DirectoryId, EPOCH_FIRST, FRAME_BYTES_MAX, FrameBuilder,
            FrameError, FrameReader, FrameWriter, GROUPS_MAX, GroupId, GroupInfo, GroupStatus,
            HandshakeRefusal, Hello, Interest, KEY_BYTES_MAX, Kind, Layout, MAGIC, MEMBERS_MAX, Mark,
            MarkError, MemberChange, Members, Message, MessageRef, Messages, Move, MoveEnd, MoveId,
            MoveStage, MoveStatus, NUMBER_FIRST, NodeId, NodeStatus, Objection, Owner, PROTOCOL_VERSION,
            PeerMode, PeerStatus, ReadLevel, RefusalReason, Reply, Request, RequestBody, Role, RoleName,
            SESSION_WINDOW_MAX, SHARDS_MAX, SessionId, ShardId, VALUE_BYTES_MAX, Version, Welcome, WriteOp,
            decode, decode_front, decode_record_front, encode, encode_into, encode_record_into, shard_of,
            shard_of_prefix,
        };
    }
    {
        use ordeal_client::wire::changes::{CHANGES_BYTES_MAX, Change, Interest, Mark, MarkError};
    }
    {
        use ordeal_client::wire::codec::{
            DECODE_BYTES_MAX, DecodeError, decode, decode_front, decode_record_front, encode, encode_into,
            encode_record_into,
        };
    }
    {
        use ordeal_client::wire::frame::{
            FRAME_BYTES_MAX, FrameBuilder, FrameError, FrameReader, HEADER_BYTES, Kind, Message, MessageRef,
            Messages,
        };
    }
    {
        use ordeal_client::wire::handshake::{
            Hello, Layout, MAGIC, PROTOCOL_VERSION, Refusal, Role, Welcome,
        };
    }
    {
        use ordeal_client::wire::ids::{
            ClusterId, CommandId, DirectoryId, GroupId, IdError, MoveId, NodeId, SessionId, ShardId, Version,
            shard_of, shard_of_prefix,
        };
    }
    {
        use ordeal_client::wire::protocol::{
            Answer, GroupStatus, KEY_BYTES_MAX, MemberChange, MoveStage, MoveStatus, NodeStatus, PeerMode,
            PeerStatus, ReadLevel, RefusalReason, Reply, Request, RequestBody, RoleName, SESSION_WINDOW_MAX,
            VALUE_BYTES_MAX, WriteOp,
        };
    }
    {
        use ordeal_client::wire::shards::{
            ADDRESS_BYTES_MAX, AdminChange, Cause, Configuration, Decision, EPOCH_FIRST, GROUPS_MAX,
            GroupInfo, MEMBERS_MAX, Members, Move, MoveEnd, NUMBER_FIRST, Objection, Owner, SHARDS_MAX,
        };
    }
    {
        use ordeal_client::wire::txn::{
            Compare, Operand, Relation, TXN_ANSWER_BYTES_MAX, TXN_BYTES_MAX, TXN_OPS_MAX, Txn, TxnError,
            TxnOp, TxnResult,
        };
    }
    {
        use ordeal_client::wire::writer::FrameWriter;
    }
};

const _: () = {
    {
        use ordeal_harness::{self};
    }
    {
        use ordeal_harness::byhand::{ClusterArgs, UpArgs, run};
    }
    {
        use ordeal_harness::chance::{Stream, derive, fresh_cluster_id, fresh_seed, generator};
    }
    {
        use ordeal_harness::cli::HarnessCommand;
    }
    {
        use ordeal_harness::cluster::{
            Action, Clock, Cluster, ClusterConfig, Evidence, Frozen, NodeState, NotVerified,
        };
    }
    {
        use ordeal_harness::cluster::running::{Clock, Cluster};
    }
    {
        use ordeal_harness::doctor::{Check, DoctorArgs, Report, State, doctor, run};
    }
    {
        use ordeal_harness::exit::{Cause, code_of};
    }
    {
        use ordeal_harness::lab::{
            Choice, Count, Frames, Keep, KernelLab, Lab, LabKind, Link, Manner, NetChoice, PATIENCE,
            ProxyLab, SILENCE, Shape, Tally, Traffic, Treatment, Way, Weather, all_links, apart, choose,
            is_inside, open, reexec_inside,
        };
    }
    {
        use ordeal_harness::lab::clocks::{Course, Page, Told, Wrong, graft, refused, spawn};
    }
    {
        use ordeal_harness::lab::damage::{Harm, forget, harm, mend};
    }
    {
        use ordeal_harness::lab::disk::{Disk, Disks, Loss, Lost, Torn, Trouble, refused};
    }
    {
        use ordeal_harness::lab::disk::reference::{Answer, probe, prove};
    }
    {
        use ordeal_harness::lab::enter::{Choice, NetChoice, choose, is_inside, reexec_inside};
    }
    {
        use ordeal_harness::lab::exec::{LabExecArgs, SELF, execute, run};
    }
    {
        use ordeal_harness::lab::kernel::{KernelLab, NODE_MAX};
    }
    {
        use ordeal_harness::lab::packets::{
            Befell, Broken, JOURNAL, Sighting, Treatment, TreatmentError, Window,
        };
    }
    {
        use ordeal_harness::lab::proxy::{Count, Frames, Manner, ProxyLab, Tally, Traffic, Way, Weather};
    }
    {
        use ordeal_harness::lab::shape::{NoShape, Shape};
    }
    {
        use ordeal_harness::lab::strain::Strain;
    }
    {
        use ordeal_harness::lab::trial::{Step, Trial};
    }
    {
        use ordeal_harness::latch::Latch;
    }
    {
        use ordeal_harness::plan::{
            Anchor, Asked, CLIENTS_MAX, CLIENTS_PER_KEY_MAX, Cut, Fault, FaultKind, FaultSet, KEYS_MAX,
            LeftOut, Means, MembersChange, Moment, NODES_MAX, PLAN_VERSION, Part, Plan, PlannedFault,
            RATE_MAX, Reach, ReadLevel, Role, Script, ScriptError, Settings, SettingsError, TIME_MS_MAX,
            TIME_MS_MIN, Treated, Unread, VOTERS_MIN, Victims, Ways, Words, WorkloadKind, check_written,
            draw, kinds, seconds, span, swarm,
        };
    }
    {
        use ordeal_harness::report::{GENERATOR, Paper, asked, came, html, html_of_file};
    }
    {
        use ordeal_harness::report::text::{availability, faults, result, troubles, verdict_line};
    }
    {
        use ordeal_harness::run::{Ended, Order, execute, execute_in, means};
    }
    {
        use ordeal_harness::run::again::{Again, Entry, enter, has, shown_ms};
    }
    {
        use ordeal_harness::run::changes::{CALM_TIME_MAX, Changes, Pending, restore};
    }
    {
        use ordeal_harness::run::interrupt::Interrupt;
    }
    {
        use ordeal_harness::run::perform::{self};
    }
    {
        use ordeal_harness::run::schedule::{Schedule, ScheduleError, heal_all};
    }
    {
        use ordeal_harness::run::screen::{Screen, explain, say};
    }
    {
        use ordeal_harness::run::stage::Stage;
    }
    {
        use ordeal_harness::run::trouble::Trouble;
    }
    {
        use ordeal_harness::scenario::{
            Commission, Halt, Layout, Scenario, Stage, Step, catalog, find, perform,
        };
    }
    {
        use ordeal_harness::shrink::{Odds, Oracle, Rate, Seen, Short, shrink};
    }
    {
        use ordeal_harness::store::{
            Absence, AnomalyRecord, Availability, Event, EventLog, FREE_BYTES_MIN, FaultAbsence, FaultCount,
            FaultSpan, Figure, Finding, FrameCounts, KindAbsence, KindCount, LATEST, Latency, Measure,
            Operations, REQUIREMENTS_TELL, Requirement, RequirementError, RunDir, RunState, SUMMARY_VERSION,
            Stop, Store, StoreError, Summary, Wait, WireCounts, Word, percent, read_events, spans, tail,
        };
    }
    {
        use ordeal_harness::system::{
            Administrator, ClientSetup, Contact, Flood, GroupView, Moving, NodeView, OrdealOptions,
            OrdealSystem, Place, Steward, System, SystemClient, Unmoved, leaders,
        };
    }
    {
        use ordeal_harness::system::ordeal::{OrdealOptions, OrdealSystem};
    }
    {
        use ordeal_harness::verdict::{
            Asks, Bucket, Concluded, Course, Failing, Figures, Gathered, Judged, Kept, Known, Required,
            Shown, Whole, anomalies, conclude, failing, figures, full_stop, judge, judge_file,
            packets_around, promise_words, recall, required, window, word,
        };
    }
    {
        use ordeal_harness::workload::{KeyPool, Lanes, LanesConfig, Tally, final_reads};
    }
    {
        use ordeal_harness::workload::bank::{Accounts, accounts_after, draw, look};
    }
    {
        use ordeal_harness::workload::calls::draw;
    }
    {
        use ordeal_harness::workload::keys::{Drawn, KeyPool, Known, OPS_PER_KEY_MAX, UNKNOWN_PER_KEY_MAX};
    }
    {
        use ordeal_harness::workload::lanes::{Lane, Lanes, LanesConfig, Tally, final_reads};
    }
};

const _: () = {
    {
        use ordeal_history::{
            Anomaly, AnomalyKind, Answer, Blocked, Budget, Call, Certificate, Claim, ClientId, Counts, Event,
            Header, History, HistoryError, Impasse, Kept, KeyEntry, KeyReport, KeyTxn, KeyTxnRet, Loaded,
            OpId, Operation, Outcome, Progress, Promise, PromiseReport, Promises, ReadError, RecordError,
            Recorder, Report, Staleness, Tally, Tap, TapOverflow, Value, Verdict, Version, Versions, check,
            check_until, impasse, promises, read_file, verdict,
        };
    }
    {
        use ordeal_history::check::{Budget, Progress, check, check_until, verdict};
    }
    {
        use ordeal_history::file::{
            FORMAT_VERSION, Header, LINE_BYTES_MAX, Loaded, MODEL, ReadError, RecordError, Recorder,
            read_file,
        };
    }
    {
        use ordeal_history::formats::{
            BinaryWriter, Converted, FaultNote, Format, FormatError, Imported, Place, Reader, Record,
            SOLE_KEY, UnknownFormat, Writer, collect, convert, edn_text, is_report, load,
        };
    }
    {
        use ordeal_history::history::{History, HistoryBuilder, HistoryError};
    }
    {
        use ordeal_history::linear::{
            Core, Decision, Entry, Keyed, Limit, Limits, Model, Nondeterministic, Possible, Sights, Spec,
            Stuck, Tester, Trace, all_orders, decide, decide_in_parts, replay, smallest_core, step_of_spec,
        };
    }
    {
        use ordeal_history::model::KeyModel;
    }
    {
        use ordeal_history::models::{
            Bank, BankOp, BankRet, Compare, Counter, CounterOp, CounterRet, Grows, List, ListOp, ListRet,
            Lock, LockOp, LockRet, Queue, QueueOp, QueueRet, Register, RegisterOp, RegisterRet,
            SequentialSpec, Set, SetOp, SetRet, Store, Test, Told, Txn, TxnOp, TxnRet, tied,
        };
    }
    {
        use ordeal_history::objects::{Object, ObjectReport, UnknownObject, judge_object};
    }
    {
        use ordeal_history::online::{Finding, Online};
    }
    {
        use ordeal_history::operation::{
            Answer, Call, Claim, ClientId, Event, KeyTxn, KeyTxnRet, OpId, Operation, Outcome, Value,
            Version, VersionError, Versions,
        };
    }
    {
        use ordeal_history::parts::{Division, Parts, bytes_in_memory};
    }
    {
        use ordeal_history::recorder::{RecordError, Recorder};
    }
    {
        use ordeal_history::report::{Anomaly, AnomalyKind, Counts, KeyReport, Report, Verdict};
    }
    {
        use ordeal_history::txn_model::{Seen, TxnModel, after};
    }
    {
        use ordeal_history::txn_words::{answered, asked};
    }
};

const _: () = {
    {
        use ordeal_node::{self};
    }
    {
        use ordeal_node::cli::{NodeArgs, run};
    }
    {
        use ordeal_node::config::{
            ConfigError, GROUPS_MAX, KEPT_CHANGES_MAX, MEMBERS_MAX, NodeConfig, SHARDS_MAX, TICK,
        };
    }
    {
        use ordeal_node::controller::{
            COMMAND_BYTES_MAX, COMMAND_VERSION, Command, CommandError, Created, HISTORY_BYTES_MAX, Machine,
            SNAPSHOT_VERSION, SnapshotError,
        };
    }
    {
        use ordeal_node::controller::command::{COMMAND_BYTES_MAX, COMMAND_VERSION, Command, CommandError};
    }
    {
        use ordeal_node::controller::machine::{Created, Machine};
    }
    {
        use ordeal_node::controller::snapshot::{SNAPSHOT_VERSION, SnapshotError};
    }
    {
        use ordeal_node::engine::{
            Batch, BatchTicket, CLIENT_WAITING_MAX, CONTROLLER, ClientKey, Engine, EngineConfig, EngineError,
            Input, Output, RestoreJob, Restored, SnapshotJob, State, StateError, StoreJob, StoredSnapshot,
            TakenSnapshot, WAITING_MAX, WATCHES_MAX,
        };
    }
    {
        use ordeal_node::engine::config::{
            CONTROLLER, EngineConfig, EngineError, SNAPSHOT_BYTES, SNAPSHOT_ENTRIES,
        };
    }
    {
        use ordeal_node::engine::io::{
            Batch, BatchTicket, ClientKey, Input, Output, RestoreJob, Restored, SnapshotJob, StoreJob,
            StoredSnapshot, TakenSnapshot,
        };
    }
    {
        use ordeal_node::engine::node::Engine;
    }
    {
        use ordeal_node::kv::{
            Claim, Event, History, Item, Kept, Kv, Op, REMEMBERED_BYTES_MAX, REPLY_BYTES, RUN_BYTES,
            SESSIONS_MAX, Session,
        };
    }
    {
        use ordeal_node::kv::digest::{checksum, hash, mix};
    }
    {
        use ordeal_node::kv::history::{Event, History, Kept};
    }
    {
        use ordeal_node::kv::item::{Item, RUN_BYTES};
    }
    {
        use ordeal_node::kv::parts::{Parts, look_ahead};
    }
    {
        use ordeal_node::kv::session::{
            Claim, Limits, REMEMBERED_BYTES_MAX, REPLY_BYTES, SESSIONS_MAX, Session, Sessions, Turn,
        };
    }
    {
        use ordeal_node::kv::store::{Kv, Op};
    }
    {
        use ordeal_node::mover::{
            AGAIN_TICKS, ASK_TICKS, CATCH_UP_TICKS, CROWD, EXPORTS_MAX, FORSAKEN_TICKS, LEFT_MAX,
            LOST_TRIES_MAX, Letter, Message, Mover, NOTED_MAX, PARCEL_BYTES, PARCELS_MAX, RESEND_TICKS,
            TICK_BYTES, Wish, YIELDING_BYTES,
        };
    }
    {
        use ordeal_node::mover::message::{Letter, Message, Way};
    }
    {
        use ordeal_node::raft::{
            ADDRESS_BYTES_MAX, AppendResult, Change, ChangeError, Changing, Config, Entry, Event,
            FollowerMode, FollowerStatus, HardState, Index, LATE_TICKS_MAX, LogId, Lost, MEMBERS_MAX,
            Membership, Message, Payload, Persist, ProposeError, Raft, Ready, Recovered, Role, Snapshot,
            Status, Term, Ticket, TransferError, Unfit, lease_ticks,
        };
    }
    {
        use ordeal_node::raft::config::{Config, Lost, Recovered};
    }
    {
        use ordeal_node::raft::log_id::{Entry, Index, LogId, Payload, Snapshot, Term};
    }
    {
        use ordeal_node::raft::membership::{ADDRESS_BYTES_MAX, Change, MEMBERS_MAX, Membership, Unfit};
    }
    {
        use ordeal_node::raft::message::{AppendResult, Message};
    }
    {
        use ordeal_node::raft::ready::{
            Event, HardState, Persist, ProposeError, Ready, Role, Status, Ticket,
        };
    }
    {
        use ordeal_node::server::{Server, ServerError, StopHandle};
    }
    {
        use ordeal_node::shard::{
            Applied, COMMAND_VERSION, Command, CommandError, EPOCH_FIRST, Leftover, Machine,
            SNAPSHOT_VERSION, SnapshotError, Told,
        };
    }
    {
        use ordeal_node::shard::changes::Told;
    }
    {
        use ordeal_node::shard::command::{COMMAND_VERSION, Command, CommandError};
    }
    {
        use ordeal_node::shard::machine::{Applied, EPOCH_FIRST, Leftover, Machine};
    }
    {
        use ordeal_node::shard::moving::{Cursor, Fate, Parcel, Part, Seal, Stage, Step};
    }
    {
        use ordeal_node::shard::snapshot::{SNAPSHOT_VERSION, SnapshotError};
    }
    {
        use ordeal_node::storage::{
            Acquaintances, FORMAT, Identity, Journal, Options, SnapshotFiles, Snapshots, Storage,
            StorageError,
        };
    }
};

const _: () = {
    {
        use ordeal_wal::{
            Amnesia, Batch, Begun, Damage, EntrySeen, Examined, FRAME_BYTES_MAX, Faulty, FrameSeen,
            GroupState, Loss, Options, Recovered, Report, RunSeen, Seen, SegmentSeen, Shortage, SyncMode,
            Synced, Torn, VERSION, Wal, WalError, entries_of, examine, inspect,
        };
    }
    {
        use ordeal_wal::media::{
            Ahead, Crash, Directory, Fault, Guard, Keep, Media, Memory, Source, Span, Store, Syncer, Tear,
            unlink, unlink_at_once,
        };
    }
};
