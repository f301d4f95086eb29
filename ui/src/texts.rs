//! Translations of the web UI. A string that is missing in any language is a compile error.

use bramble_core::model::Occurrence;

/// A web UI language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    English,
    Korean,
    Chinese,
    Japanese,
}

impl Language {
    pub const ALL: [Language; 4] =
        [Language::English, Language::Korean, Language::Chinese, Language::Japanese];

    /// Returns the code for the HTML `lang` attribute.
    pub fn code(self) -> &'static str {
        match self {
            Language::English => "en",
            Language::Korean => "ko",
            Language::Chinese => "zh",
            Language::Japanese => "ja",
        }
    }

    /// Returns the language's native name.
    pub fn name(self) -> &'static str {
        match self {
            Language::English => "English",
            Language::Korean => "한국어",
            Language::Chinese => "中文",
            Language::Japanese => "日本語",
        }
    }

    pub fn texts(self) -> &'static Texts {
        match self {
            Language::English => &ENGLISH,
            Language::Korean => &KOREAN,
            Language::Chinese => &CHINESE,
            Language::Japanese => &JAPANESE,
        }
    }

    /// Returns the first supported language in an `Accept-Language` header, or English.
    pub fn from_accept_language(list: &str) -> Language {
        let parse_tag = |tag: &str| {
            let code = tag.trim().get(..2)?.to_ascii_lowercase();
            Language::ALL.into_iter().find(|language| language.code() == code)
        };
        list.split(',').find_map(parse_tag).unwrap_or(Language::English)
    }
}

macro_rules! texts {
    ($($name:ident: $english:literal, $korean:literal, $chinese:literal, $japanese:literal;)+) => {
        /// The UI strings of one language.
        #[derive(Debug)]
        pub struct Texts {
            pub language: Language,
            $(pub $name: &'static str,)+
        }
        static ENGLISH: Texts = Texts { language: Language::English, $($name: $english,)+ };
        static KOREAN: Texts = Texts { language: Language::Korean, $($name: $korean,)+ };
        static CHINESE: Texts = Texts { language: Language::Chinese, $($name: $chinese,)+ };
        static JAPANESE: Texts = Texts { language: Language::Japanese, $($name: $japanese,)+ };
    };
}

texts! {
    home: "Home", "홈", "主页", "ホーム";
    apps: "Apps", "앱", "应用", "アプリ";
    exit_exited: "Exited", "종료됨", "已退出", "終了";
    exit_signaled: "Killed by a signal", "시그널로 종료됨", "被信号终止", "シグナルで終了";
    exit_out_of_memory: "Out of memory", "메모리 부족", "内存不足", "メモリ不足";
    exit_stopped: "Stopped", "중지됨", "已停止", "停止";
    exit_health_check_failed: "Health check failed", "헬스 체크 실패", "健康检查失败", "ヘルスチェック失敗";
    exit_disconnected: "Node disconnected", "노드 연결 끊김", "节点连接中断", "ノード切断";
    exit_node_shutdown: "Node shut down", "노드 종료됨", "节点已关闭", "ノードのシャットダウン";
    exit_node_rebooted: "Node rebooted", "노드 재부팅됨", "节点已重启", "ノードの再起動";
    exit_node_lost: "Node lost", "노드 유실", "节点丢失", "ノード喪失";
    exit_executor_died: "Executor died", "실행기 비정상 종료", "执行器异常退出", "エグゼキューターの異常終了";
    exit_image_pull_failed: "Image pull failed", "이미지 가져오기 실패", "镜像拉取失败", "イメージの取得に失敗";
    exit_start_failed: "Failed to start", "시작 실패", "启动失败", "起動に失敗";
    exit_rejected: "Rejected by the node", "노드에서 거부됨", "被节点拒绝", "ノードが拒否";
    exit_time_limit_exceeded: "Time limit exceeded", "시간 제한 초과", "超出时间限制", "制限時間超過";
    nodes: "Nodes", "노드", "节点", "ノード";
    deployments: "Deployments", "배포", "部署", "デプロイ";
    create: "Create Application", "애플리케이션 만들기", "创建应用", "アプリケーションを作成";
    language_label: "Language", "언어", "语言", "言語";
    log_in: "Log in", "로그인", "登录", "ログイン";
    log_out: "Log out", "로그아웃", "退出登录", "ログアウト";
    user: "User", "사용자", "用户", "ユーザー";
    password: "Password", "비밀번호", "密码", "パスワード";
    wrong_login: "Incorrect username or password.", "이름이나 비밀번호가 틀렸습니다.", "用户名或密码错误。", "名前またはパスワードが違います。";
    no_user_yet: "No users yet? Run as root on a node: bramble user add NAME admin", "아직 사용자가 없나요? 노드에서 root로: bramble user add NAME admin", "还没有用户？在节点上以 root 运行：bramble user add NAME admin", "ユーザーがまだない場合は、ノードで root として: bramble user add NAME admin";
    first_user: "Create the first user", "첫 사용자 추가", "添加第一个用户", "最初のユーザーを追加";
    code: "Setup code", "코드", "验证码", "コード";
    code_hint: "A node booted from a bramble image shows the code on its screen and in status.txt \
         on its SD card. On other nodes, create the first user as root: bramble user add \
         NAME admin", "이미지로 시작한 노드는 화면과 카드의 status.txt에 표시합니다. 그 밖의 노드에서는 root로 첫 사용자를 추가하세요: bramble user add NAME admin", "由镜像启动的节点会在屏幕上和存储卡的 status.txt 中显示它。在其他节点上，请以 root 添加第一个用户：bramble user add NAME admin", "イメージから起動したノードは、画面とカードの status.txt に表示します。それ以外では、root で最初のユーザーを追加します: bramble user add NAME admin";
    wrong_code: "Incorrect setup code.", "코드가 틀렸습니다.", "验证码错误。", "コードが違います。";
    local_user: "local user", "로컬 사용자", "本地用户", "ローカルユーザー";
    offline: "The cluster is not responding. This page may be out of date.", "클러스터가 응답하지 않습니다. 화면의 내용이 오래되었을 수 있습니다.", "集群没有响应，显示的内容可能已过期。", "クラスターが応答しません。表示が古い可能性があります。";
    attention: "Needs attention", "사람의 확인이 필요함", "需要处理", "対応が必要";
    no_alerts: "No active alerts.", "확인할 것이 없습니다.", "一切正常。", "対応が必要なことはありません。";
    leader: "leader", "리더", "领导者", "リーダー";
    node_unreachable: "unreachable", "응답 없음", "无响应", "応答なし";
    node_unreachable_remedy: "Check the node's power and network connection.", "전원과 네트워크를 확인하세요.", "请检查电源和网络。", "電源とネットワークを確認してください。";
    undervoltage: "undervoltage", "전원 공급 부족", "供电不足", "電源が弱すぎます";
    undervoltage_remedy: "Use a stronger power supply and a short cable.", "더 강한 전원 공급 장치와 짧은 케이블을 사용하세요.", "请换用更强的电源和更短的线。", "より強力な電源と短いケーブルを使ってください。";
    throttled: "CPU throttled", "속도 제한됨", "已降频", "速度が制限されています";
    throttled_remedy: "Improve cooling or use a stronger power supply.", "냉각하거나 더 강한 전원을 사용하세요.", "请加强散热或换用更强的电源。", "冷却するか、より強力な電源を使ってください。";
    disk_full: "disk almost full", "디스크가 거의 가득 참", "磁盘快满了", "ディスクの空きがほとんどありません";
    disk_full_remedy: "Remove unused images and volumes.", "필요 없는 이미지와 볼륨을 삭제하세요.", "请删除不需要的镜像和卷。", "不要なイメージとボリュームを削除してください。";
    network_broken: "container networking is degraded", "컨테이너 네트워크에 문제가 있습니다", "容器网络异常", "コンテナのネットワークに問題があります";
    storage_damaged: "data on disk is missing or corrupt", "디스크의 데이터가 없거나 손상됨", "磁盘上的数据丢失或损坏", "ディスク上のデータが失われたか破損しています";
    run_doctor_remedy: "Run bramble doctor for the fix.", "해결 방법은 bramble doctor로 확인하세요.", "请运行 bramble doctor 查看解决方法。", "対処方法は bramble doctor で確認してください。";
    failing: "failing", "실패", "失败", "失敗しています";
    failing_remedy: "See the app's page for its last output.", "앱 페이지에 마지막 출력이 나옵니다.", "其页面显示最后的输出。", "アプリのページに最後の出力が表示されます。";
    missing_secret: "waiting for a missing secret", "없는 시크릿을 기다리는 중", "正在等待尚不存在的机密", "まだないシークレットを待っています";
    unschedulable: "waiting for a suitable node", "자리가 있는 노드를 기다리는 중", "正在等待有空间的节点", "空きのあるノードを待っています";
    pending_remedy: "Open its page to see what is missing.", "해당 페이지에 무엇이 부족한지 나옵니다.", "其页面说明缺少什么。", "そのページに不足しているものが表示されます。";
    awaiting_promotion: "new version awaiting promotion", "새 버전이 확인을 기다리는 중", "新版本正在等待确认", "新しいバージョンが確認を待っています";
    awaiting_promotion_remedy: "Promote or withdraw the deployment.", "승격하거나 철회하세요.", "请提升或撤回。", "昇格するか取り下げてください。";
    no_apps: "No apps yet.", "아직 앱이 없습니다.", "还没有应用。", "アプリはまだありません。";
    search: "Search", "검색", "搜索", "検索";
    name: "Name", "이름", "名称", "名前";
    status: "Status", "상태", "状态", "状態";
    instances: "Instances", "인스턴스", "实例", "インスタンス";
    cpus: "CPUs", "CPU", "CPU", "CPU";
    memory: "Memory", "메모리", "内存", "メモリ";
    disk: "Disk", "디스크", "磁盘", "ディスク";
    of: "of", "/", "/", "/";
    node: "Node", "노드", "节点", "ノード";
    address: "Address", "주소", "地址", "アドレス";
    running: "running", "실행 중", "运行中", "実行中";
    healthy: "healthy", "정상", "健康", "正常";
    unhealthy: "unhealthy", "비정상", "不健康", "異常";
    staging: "starting", "시작 중", "启动中", "起動中";
    waiting: "pending", "대기 중", "等待中", "待機中";
    stopping: "stopping", "중지 중", "停止中", "停止中";
    unreachable: "unreachable", "연결할 수 없음", "无法访问", "到達できません";
    scaled_to_zero: "scaled to zero (starts on the next request)", "절전 중: 다음 요청이 시작합니다", "休眠中：下一个请求会启动它", "スリープ中：次のリクエストで起動します";
    suspended: "suspended", "일시 중단됨", "已暂停", "一時停止中";
    deploying: "deploying", "배포 중", "部署中", "デプロイ中";
    scale: "Scale", "크기 조정", "调整规模", "スケール";
    restart: "Restart", "다시 시작", "重启", "再起動";
    suspend: "Suspend", "일시 중단", "暂停", "一時停止";
    destroy: "Destroy", "삭제", "销毁", "削除";
    confirm_destroy: "Are you sure you want to destroy this? Persistent volume data is retained for 7 \
         days.", "삭제할까요? 영구 볼륨의 데이터는 7일 동안 보관됩니다.", "要销毁吗？持久卷的数据会保留 7 天。", "削除しますか？永続ボリュームのデータは7日間保持されます。";
    deployed: "Deploy", "배포", "部署", "デプロイ";
    promote: "Promote", "승격", "提升", "昇格";
    withdraw: "Withdraw", "철회", "撤回", "取り下げ";
    kill: "Stop", "중지", "停止", "停止";
    confirm_kill: "Stop this instance? A replacement will be started.", "이 인스턴스를 중지할까요? 다른 인스턴스가 시작됩니다.", "要停止该实例吗？会启动另一个。", "このインスタンスを停止しますか？別のものが起動します。";
    logs: "Logs", "로그", "日志", "ログ";
    versions: "Versions", "버전", "版本", "バージョン";
    now: "now", "현재", "当前", "現在";
    roll_back_to_version: "Roll back to this version", "이 버전으로 되돌리기", "回到此版本", "このバージョンに戻す";
    definition: "Definition", "정의", "定义", "定義";
    history: "Change history", "변경 기록", "操作记录", "変更履歴";
    drain: "Drain", "비우기", "排空", "退避";
    confirm_drain: "Drain this node? Scheduling stops and its tasks migrate to other nodes.", "태스크를 다른 노드로 옮기고 새 태스크를 받지 않게 할까요?", "要把任务移到其他节点并不再分配新任务吗？", "タスクを他のノードに移し、新しいタスクを割り当てないようにしますか？";
    undrain: "Resume scheduling", "다시 열기", "重新开放", "再開";
    draining: "draining", "비우는 중", "正在排空", "退避中";
    temperature: "Temperature", "온도", "温度", "温度";
    no_deployments: "No active deployments.", "진행 중인 배포가 없습니다.", "没有正在进行的更改。", "進行中の変更はありません。";
    roll_back: "Roll back", "되돌리기", "撤销", "元に戻す";
    general: "General", "일반", "常规", "一般";
    command: "Command", "명령", "命令", "コマンド";
    container: "Docker container", "도커 컨테이너", "Docker 容器", "Docker コンテナー";
    image: "Image", "이미지", "镜像", "イメージ";
    ports: "Ports", "포트", "端口", "ポート";
    environment: "Environment", "환경 변수", "环境变量", "環境変数";
    labels: "Labels", "레이블", "标签", "ラベル";
    add_node: "Add a node", "노드 추가", "添加节点", "ノードを追加";
    add_user: "Add user", "사용자 추가", "添加用户", "ユーザーを追加";
    set_role: "Set role", "역할 설정", "设置角色", "ロールを設定";
    current_password: "Current password", "현재 비밀번호", "当前密码", "現在のパスワード";
    token_hint: "If you omit your password, the token expires with this session.", "비밀번호를 입력하지 않으면 토큰은 이 로그인과 함께 만료됩니다.", "如果不输入密码，令牌将随本次登录一起过期。", "パスワードを入力しない場合、トークンはこのログインと同時に期限切れになります。";
    cluster_secret: "Used by the cluster", "클러스터에서 사용", "由集群使用", "クラスターが使用";
    admin: "admin", "모두 가능", "全部权限", "すべての操作";
    reconnect: "Reconnect", "다시 열기", "重新打开", "もう一度開く";
    age: "Age", "경과", "启动于", "経過";
    attributes: "Attributes", "속성", "属性", "属性";
    backup: "Backup", "백업", "备份", "バックアップ";
    backup_hint: "A single passphrase-encrypted file with all definitions, secrets and keys. Images \
         and volume data are not included.", "모든 정의, 시크릿, 키를 암호 구문으로 암호화한 파일 하나입니다. 이미지와 볼륨 데이터는 들어 있지 않습니다.", "一个文件，包含全部定义、机密和密钥，并用口令加密。不包含镜像和卷数据。", "すべての定義、シークレット、鍵をパスフレーズで暗号化した1つのファイルです。イメージとボリュームのデータは含まれません。";
    being_removed: "removing", "삭제 중", "正在删除", "削除中";
    confirm_overwrite: "This app was modified while you were editing it. Overwrite those changes?", "그사이 다른 사람이 이 앱을 변경했습니다. 그 변경을 덮어쓸까요?", "期间有人修改了该应用。要覆盖其修改吗？", "その間に他の人がこのアプリを変更しました。置き換えますか？";
    confirm_force: "A deployment is already in progress. Override it?", "아직 배포가 진행 중입니다. 이 변경으로 대체할까요?", "仍有部署正在进行。要用此更改取代它吗？", "まだデプロイが進行中です。この変更で置き換えますか？";
    session_expired: "Your session has expired. Log in again in another tab, then retry.", "로그인이 만료되었습니다. 다른 탭에서 다시 로그인한 뒤 다시 시도하세요.", "登录已失效。请在另一个标签页重新登录，然后重试。", "ログインの有効期限が切れました。別のタブでログインし直してから、もう一度実行してください。";
    confirm_roll_back: "Roll back this deployment? Any app it created will be removed.", "이 변경을 되돌릴까요? 이 변경으로 만들어진 앱은 삭제됩니다.", "要撤销此更改吗？由它创建的应用会被删除。", "この変更を元に戻しますか？これで作成されたアプリは削除されます。";
    change_password: "Change password", "비밀번호 변경", "修改密码", "パスワードを変更";
    changed: "Updated", "변경됨", "修改时间", "変更";
    constraint_fails: "constraint {name} not satisfied", "제약 조건 {name}이(가) 맞지 않음", "不满足约束 {name}", "制約 {name} を満たしません";
    constraints: "Constraints", "제약 조건", "约束", "制約";
    container_path: "Container path", "컨테이너 안의 경로", "容器内路径", "コンテナー内のパス";
    volume_on_node: "volume data is on {name}", "데이터가 {name}에 있음", "其数据在 {name} 上", "データは {name} にあります";
    days: "Expires in (days)", "일수", "天数", "日数";
    device_missing: "device {name} unavailable", "사용 가능한 장치 {name} 없음", "没有空闲设备 {name}", "空いているデバイス {name} がありません";
    devices: "Devices", "장치", "设备", "デバイス";
    digest: "Digest", "다이제스트", "摘要", "ダイジェスト";
    disk_left: "Free disk space", "남은 디스크 공간", "磁盘剩余", "ディスクの空き";
    download: "Download", "내려받기", "下载", "ダウンロード";
    drop_image: "Drop image archives here to load them (docker save or OCI)", "이미지 불러오기: 아카이브를 여기에 놓으세요 (docker save, OCI)", "加载镜像：把归档文件拖到这里（docker save、OCI）", "イメージを読み込む: アーカイブをここにドロップ (docker save、OCI)";
    edit: "Edit", "편집", "编辑", "編集";
    exited_tasks: "Exited tasks", "종료된 태스크", "已结束的任务", "終了したタスク";
    errors: "Errors", "오류", "错误", "エラー";
    events: "Events", "이벤트", "事件", "イベント";
    events_hint: "Live events since you opened this page, newest first.", "지금부터 최신순으로 표시됩니다.", "从现在起，最新的在最前。", "今から、新しい順に表示します。";
    failing_on_nodes: "failing on {n} nodes", "노드 {n}개에서 실패", "在 {n} 个节点上失败", "{n} 台のノードで失敗しています";
    failures_allowed: "Max consecutive failures", "연속 실패 횟수", "连续失败次数", "連続失敗回数";
    files: "Files to fetch", "가져올 파일", "要下载的文件", "取得するファイル";
    learner: "learner", "팔로워", "跟随者", "フォロワー";
    force_pull: "Always pull the image", "매번 이미지 가져오기", "每次都拉取镜像", "毎回イメージを取得する";
    grace_seconds: "Grace period (s)", "유예 (초)", "宽限（秒）", "猶予 (秒)";
    group: "Group", "그룹", "组", "グループ";
    hardware: "Hardware", "하드웨어", "硬件", "ハードウェア";
    health_checks: "Health checks", "상태 확인", "健康检查", "ヘルスチェック";
    host_network: "Host", "호스트", "主机", "ホスト";
    host_path: "Host path", "호스트 경로", "主机路径", "ホストパス";
    host_port: "Host port", "호스트 포트", "主机端口", "ホストポート";
    images: "Images", "이미지", "镜像", "イメージ";
    interval_seconds: "Interval (s)", "간격 (초)", "间隔（秒）", "間隔 (秒)";
    join_card_hint: "Or flash an SD card for a new node:", "또는 새 노드용 카드를 만드세요:", "或者为新节点写入存储卡：", "または新しいノードのカードを作成します:";
    join_hint: "Run as root on the new node:", "새 노드에서 root로 실행하세요:", "在新节点上以 root 运行：", "新しいノードで root として実行します:";
    retained: "retained", "보관됨", "已保留", "保持中";
    last_exit: "Last exit", "마지막 종료", "上次结束", "前回の終了";
    latency: "Latency (p99)", "지연 시간 (99 %)", "延迟（99 %）", "レイテンシー (99 %)";
    orphaned: "orphaned", "소속 없음", "无归属", "所属なし";
    create_token: "Create token", "토큰 만들기", "创建令牌", "トークンを作成";
    masters: "Masters", "마스터", "主节点", "マスター";
    network: "Network", "네트워크", "网络", "ネットワーク";
    new_password: "New password", "새 비밀번호", "新密码", "新しいパスワード";
    new_token: "Rotate token", "새 토큰", "新令牌", "新しいトークン";
    confirm_rotate_token: "Rotate the join token? Nodes can no longer join with the old token.", "새로 만들까요? 이전 토큰으로는 더 이상 참여할 수 없습니다.", "要生成新的吗？旧令牌将无法再用于加入。", "新しく作りますか？古いトークンでは参加できなくなります。";
    new_version: "new version", "새 버전", "新版本", "新しいバージョン";
    old_version: "previous version", "이전 버전", "旧版本", "以前のバージョン";
    next: "Next", "다음", "下一页", "次へ";
    no_difference: "no changes", "같은 정의", "定义相同", "同じ定義";
    pending_count: "{n} pending: no suitable node", "{n}개 대기 중: 자리가 있는 노드가 없음", "{n} 个在等待：没有节点有空间", "{n} 個が待機中: 空きのあるノードがありません";
    no_usage: "No usage data yet.", "아직 측정된 것이 없습니다.", "还没有测量数据。", "まだ計測されていません。";
    no_volumes: "No persistent volumes.", "영구 볼륨이 없습니다.", "没有持久卷。", "永続ボリュームはありません。";
    none_found: "No results found.", "찾은 것이 없습니다.", "没有找到。", "見つかりませんでした。";
    operate: "operate", "앱 변경", "更改应用", "アプリの変更";
    optional: "Optional settings", "선택 설정", "可选设置", "オプション設定";
    bridge_network: "Bridge", "자체 네트워크", "独立网络", "独自のネットワーク";
    pages: "Pages", "페이지", "页", "ページ";
    parameters: "Docker parameters", "도커 매개변수", "Docker 参数", "Docker パラメーター";
    passphrase: "Passphrase", "암호 구문", "口令", "パスフレーズ";
    paste: "Paste a docker run command or a Compose file", "docker run 명령이나 compose 파일 붙여넣기", "粘贴 docker run 命令或 compose 文件", "docker run の行または compose ファイルを貼り付け";
    path: "Path", "경로", "路径", "パス";
    port: "Port", "포트", "端口", "ポート";
    port_index: "Port index", "포트 순번 (0부터)", "端口序号（从 0 开始）", "ポート番号 (0から)";
    port_taken: "port {name} unavailable", "사용 가능한 포트 {name} 없음", "没有空闲端口 {name}", "空いているポート {name} がありません";
    previous: "Previous", "이전", "上一页", "前へ";
    privileged: "Privileged", "특권 모드", "特权模式", "特権モード";
    protocol: "Protocol", "프로토콜", "协议", "プロトコル";
    put: "Save", "저장", "保存", "保存";
    remove: "Remove", "삭제", "删除", "削除";
    confirm_remove_image: "Remove this image from all nodes?", "모든 노드에서 삭제할까요?", "要从所有节点上删除吗？", "すべてのノードから削除しますか？";
    remove_node: "Remove node", "영구 제거", "永久移除", "完全に取り除く";
    confirm_remove_node: "Permanently remove this node from the cluster? It cannot reconnect, its tasks are \
         rescheduled, and its persistent volume data is lost.", "클러스터에서 제거할까요? 이후 거부되며 태스크는 다른 곳에서 실행되고, 영구 볼륨의 데이터는 사라집니다.", "要把它移出集群吗？之后它会被拒绝，其任务在别处运行，其持久卷的数据会丢失。", "クラスターから取り除きますか？以後は拒否され、タスクは他で実行され、永続ボリュームのデータは失われます。";
    confirm_remove_secret: "Remove this secret? New tasks that use it will stay pending.", "삭제할까요? 이것이 필요한 새 태스크는 대기합니다.", "要删除吗？需要它的新任务会等待。", "削除しますか？必要とする新しいタスクは待機します。";
    confirm_remove_volume: "Permanently delete this volume's data?", "데이터를 영구히 삭제할까요?", "要永久删除其数据吗？", "データを完全に削除しますか？";
    requests: "Requests", "요청", "请求", "リクエスト";
    restarts: "Restarts", "재시작", "重启次数", "再起動回数";
    permissions: "Permissions", "권한", "权限", "権限";
    roles: "Roles", "역할", "角色", "ロール";
    search_hint: "name, /group/, image or label=value", "이름, /그룹/, 이미지 또는 레이블=값", "名称、/组/、镜像或 标签=值", "名前、/グループ/、イメージ、ラベル=値";
    secret_missing: "secret {name} does not exist", "시크릿 {name}이(가) 없음", "机密 {name} 不存在", "シークレット {name} がありません";
    secrets: "Secrets", "시크릿", "机密", "シークレット";
    settings: "Settings", "설정", "设置", "設定";
    insufficient: "{need} required, {free} available", "{need} 필요, {free} 남음", "需要 {need}，剩余 {free}", "{need} 必要、空き {free}";
    size: "Size", "크기", "大小", "サイズ";
    skip: "Skip to content", "본문으로", "跳到内容", "本文へ";
    start: "Start", "시작", "启动", "開始";
    import: "Import", "가져오기", "采用", "取り込む";
    terminal: "Terminal", "터미널", "终端", "ターミナル";
    terminal_ended: "The shell exited.", "셸이 종료되었습니다.", "Shell 已结束。", "シェルが終了しました。";
    terminal_hint: "Ctrl+Shift+Enter leaves the terminal, Ctrl+Shift+C copies, Ctrl+Shift+V pastes.", "Ctrl+Shift+Enter로 터미널에서 나가고, Ctrl+Shift+C로 복사, Ctrl+Shift+V로 붙여넣습니다.", "Ctrl+Shift+Enter 离开终端，Ctrl+Shift+C 复制，Ctrl+Shift+V 粘贴。", "Ctrl+Shift+Enter でターミナルを離れ、Ctrl+Shift+C でコピー、Ctrl+Shift+V で貼り付けます。";
    terminal_lost: "Connection lost.", "연결이 끊어졌습니다.", "连接已断开。", "接続が切れました。";
    timeout_seconds: "Timeout (s)", "시간 제한 (초)", "超时（秒）", "タイムアウト (秒)";
    token: "Token", "토큰", "令牌", "トークン";
    tokens: "Tokens", "토큰", "令牌", "トークン";
    usage: "Usage", "사용량", "使用情况", "使用状況";
    used: "in use", "사용 중", "使用中", "使用中";
    users: "Users", "사용자", "用户", "ユーザー";
    value: "Value", "값", "值", "値";
    view: "view", "보기", "查看", "閲覧";
    volume_size: "Persistent volume size (MiB)", "유지되는 볼륨의 크기 (MiB)", "持久卷的大小（MiB）", "残るボリュームのサイズ (MiB)";
    volumes: "Volumes", "볼륨", "卷", "ボリューム";
    voter: "voter", "투표권 있음", "有投票权", "投票権あり";
    wear: "SD card wear", "카드 마모", "存储卡磨损", "カードの消耗";
    last_day: "Last 24 hours", "하루 전체", "全天", "1日全体";
    written: "Written since boot", "시작 후 기록량", "启动以来写入", "起動後の書き込み量";
    never: "never", "없음", "从未", "なし";
    earlier: "earlier", "이전에 있음", "曾经", "以前あり";
    preview_placement: "Preview placement", "어디에서 실행될까요?", "会在哪里运行？", "どこで実行されますか？";
    create_now: "Create", "만들기", "创建", "作成";
    jobs: "Jobs", "작업", "作业", "ジョブ";
    no_jobs: "No jobs yet.", "아직 작업이 없습니다.", "还没有作业。", "ジョブはまだありません。";
    new_job: "New job", "새 작업", "新建作业", "新しいジョブ";
    run_now: "Run now", "지금 실행", "立即运行", "今すぐ実行";
    trigger: "Trigger", "시작 조건", "启动条件", "開始条件";
    next_start: "Next run", "다음 시작", "下次启动", "次回の開始";
    schedule: "Schedule (cron or ISO 8601)", "일정 (cron 또는 ISO 8601)", "计划（cron 或 ISO 8601）", "スケジュール (cron または ISO 8601)";
    time_zone: "Time zone", "시간대", "时区", "タイムゾーン";
    after: "after", "다음 작업 후:", "在以下作业之后：", "次のジョブの後:";
    after_jobs: "Parent jobs", "다음 작업 후", "在这些作业之后", "次のジョブの後";
    jobs_hint: "name or command", "이름 또는 명령", "名称或命令", "名前またはコマンド";
    on_request: "on demand", "요청 시", "按需", "手動";
    by_parents: "after other jobs", "다른 작업 후", "在其他作业之后", "他のジョブの後";
    memory_mib: "Memory (MiB)", "메모리 (MiB)", "内存（MiB）", "メモリ (MiB)";
    retries: "Retries", "재시도", "重试次数", "再試行";
    succeeded: "succeeded", "성공", "成功", "成功";
    failed: "failed", "실패", "失败", "失敗";
    killed: "stopped", "중지됨", "已停止", "停止";
    unknown_result: "result unknown", "결과를 알 수 없음", "结果未知", "結果不明";
    unreported: "result not yet reported", "종료가 아직 보고되지 않음", "尚未报告结束", "終了は未報告";
    disabled: "disabled", "꺼짐", "已停用", "無効";
    enable: "Enable", "켜기", "启用", "有効にする";
    disable: "Disable", "끄기", "停用", "無効にする";
    description: "Description", "설명", "说明", "説明";
    owner: "Owner", "담당자", "负责人", "担当者";
    dependent_jobs: "Dependent jobs", "이 작업을 기다리는 작업", "等待它的作业", "これを待つジョブ";
    job_dependencies: "Job dependencies", "작업 간 의존 관계", "作业之间的依赖关系", "ジョブの依存関係";
    runs: "Runs", "실행 기록", "运行记录", "実行履歴";
    due: "Scheduled", "예정 시각", "应启动时间", "予定";
    started: "Started", "시작됨", "已启动", "開始";
    duration: "Duration", "소요 시간", "用时", "所要時間";
    attempts: "Attempts", "시도", "尝试次数", "試行回数";
    confirm_kill_runs: "Stop all active runs of this job?", "실행을 중지할까요?", "要停止其运行吗？", "実行を停止しますか？";
    confirm_remove_job: "Remove this job and its history? Active runs will be stopped.", "기록과 함께 삭제할까요? 실행 중인 것은 중지됩니다.", "要将其连同历史记录一起删除吗？正在进行的运行会结束。", "履歴ごと削除しますか？実行中のものは停止します。";
    job_failed: "failed", "실패", "失败", "失敗しました";
    job_failed_remedy: "See the job's page for its output.", "작업 페이지에 출력이 나옵니다.", "其页面显示输出内容。", "ジョブのページに出力が表示されます。";
}

impl Texts {
    /// Returns the label for a hardware condition: never, earlier or now.
    pub fn trouble(&self, occurrence: Occurrence) -> &'static str {
        match occurrence {
            Occurrence::Never => self.never,
            Occurrence::Earlier => self.earlier,
            Occurrence::Now => self.now,
        }
    }
}
