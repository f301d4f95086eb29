//! Texts of the layout and the shared components.

texts! {
    actions: "Actions", "작업 메뉴", "操作", "操作";
    all_instances: "All instances", "모든 인스턴스", "所有实例", "すべてのインスタンス";
    all_streams: "All streams", "모든 스트림", "所有输出流", "すべてのストリーム";
    amount_reserved(amount): "{amount} reserved", "{amount} 예약됨", "已预留 {amount}", "{amount} 予約済み";
    apps: "Apps", "앱", "应用", "アプリ";
    cancel: "Cancel", "취소", "取消", "キャンセル";
    close: "Close", "닫기", "关闭", "閉じる";
    completed: "Completed", "완료", "已完成", "完了";
    confirm_force: "A deployment is already in progress. Override it?", "아직 배포가 진행 중입니다. 이 변경으로 대체할까요?", "仍有部署正在进行。要用此更改取代它吗？", "まだデプロイが進行中です。この変更で置き換えますか？";
    connection_lost(node): "Connection to {node} lost.", "{node} 연결이 끊어졌습니다.", "与 {node} 的连接已断开。", "{node} との接続が切れました。";
    one_core: "1 core", "1코어", "1 核", "1 コア";
    several_cores(count): "{count} cores", "{count}코어", "{count} 核", "{count} コア";
    degraded: "Degraded", "성능 저하", "已降级", "縮退";
    deploying: "Deploying", "배포 중", "部署中", "デプロイ中";
    deployments: "Deployments", "배포", "部署", "デプロイ";
    done: "Done.", "완료되었습니다.", "已完成。", "完了しました。";
    down: "Down", "중단", "不可用", "ダウン";
    download: "Download", "내려받기", "下载", "ダウンロード";
    download_interrupted: "The connection was lost, so nothing was saved. Try again.", "연결이 끊어져 아무것도 저장되지 않았습니다. 다시 시도하세요.", "连接已断开，未保存任何内容。请重试。", "接続が切れたため、何も保存されていません。もう一度お試しください。";
    events: "Events", "이벤트", "事件", "イベント";
    exit_stopped: "Stopped", "중지됨", "已停止", "停止";
    failed: "Failed", "실패", "失败", "失敗";
    failing: "Failing", "실패", "失败", "失敗しています";
    filter_logs: "Filter logs", "로그 필터", "筛选日志", "ログを絞り込む";
    follow: "Follow", "자동 스크롤", "跟随", "自動スクロール";
    healthy: "Healthy", "정상", "健康", "正常";
    images: "Images", "이미지", "镜像", "イメージ";
    instance: "Instance", "인스턴스", "实例", "インスタンス";
    jobs: "Jobs", "작업", "作业", "ジョブ";
    language_label: "Language", "언어", "语言", "言語";
    last_day: "Last 24 hours", "최근 24시간", "最近 24 小时", "過去 24 時間";
    last_hour: "Last hour", "최근 1시간", "最近 1 小时", "過去 1 時間";
    loading: "Loading…", "불러오는 중…", "加载中…", "読み込み中…";
    log_lines: "Log lines", "로그 줄", "日志行", "ログ行";
    log_out: "Log out", "로그아웃", "退出登录", "ログアウト";
    menu: "Menu", "메뉴", "菜单", "メニュー";
    networks: "Networks", "네트워크", "网络", "ネットワーク";
    next: "Next", "다음", "下一页", "次へ";
    node_rejected_login: "This node was removed from the cluster. Log in on another node.", "이 노드는 클러스터에서 제거되었습니다. 다른 노드에서 로그인하세요.", "此节点已从集群中移除。请在其他节点上登录。", "このノードはクラスターから削除されました。別のノードでログインしてください。";
    status_unknown: "Unknown", "알 수 없음", "未知", "不明";
    no_leader: "The cluster has no leader.", "클러스터에 리더가 없습니다.", "集群没有领导者。", "クラスターにリーダーがいません。";
    no_leader_detail: "This page shows the last known state. Changes fail until a majority of the masters is online.", "마지막으로 알려진 상태입니다. 마스터 과반수가 온라인이 될 때까지 변경할 수 없습니다.", "此页面显示最后已知的状态。多数主节点上线前无法进行更改。", "最後に確認できた状態を表示しています。マスターの過半数がオンラインになるまで変更できません。";
    no_output: "No output", "출력 없음", "没有输出", "出力はありません";
    no_response: "The cluster is not responding. Try again.", "클러스터가 응답하지 않습니다. 다시 시도하세요.", "集群没有响应，请重试。", "クラスターが応答しません。再試行してください。";
    nodes: "Nodes", "노드", "节点", "ノード";
    now: "now", "현재", "当前", "現在";
    of_total_used(total): "of {total} used", "/ {total} 사용", "/ {total} 已用", "/ {total} 使用中";
    other_nodes: "You can also switch to:", "다른 노드로 전환:", "也可以切换到：", "他のノードに切り替える:";
    override_deployment: "Override deployment", "배포 덮어쓰기", "覆盖部署", "デプロイを上書き";
    overview: "Overview", "개요", "概览", "概要";
    page_of(page, pages): "Page {page} of {pages}", "{page} / {pages} 페이지", "第 {page} / {pages} 页", "{page} / {pages} ページ";
    pages: "Pages", "페이지", "页", "ページ";
    pending: "Pending", "대기 중", "等待中", "待機中";
    previous: "Previous", "이전", "上一页", "前へ";
    reconnecting: "This page may be out of date. Reconnecting…", "표시된 내용이 오래되었을 수 있습니다. 다시 연결하는 중…", "此页面可能已过期。正在重新连接…", "表示が古い可能性があります。再接続しています…";
    running: "Running", "실행 중", "运行中", "実行中";
    save_anyway: "Save anyway", "그래도 저장", "仍然保存", "このまま保存";
    scaled_to_zero: "Scaled to zero", "0으로 축소됨", "已缩容到零", "ゼロにスケール済み";
    secrets: "Secrets", "시크릿", "机密", "シークレット";
    session_expired: "Your session has expired. Log in again in another tab, then retry.", "로그인이 만료되었습니다. 다른 탭에서 다시 로그인한 뒤 다시 시도하세요.", "登录已失效。请在另一个标签页重新登录，然后重试。", "ログインの有効期限が切れました。別のタブでログインし直してから、もう一度実行してください。";
    settings: "Settings", "설정", "设置", "設定";
    skip: "Skip to content", "본문으로", "跳到内容", "本文へ";
    starting: "Starting", "시작 중", "启动中", "起動中";
    stopping: "Stopping", "중지 중", "停止中", "停止中";
    stream: "Stream", "스트림", "输出流", "ストリーム";
    suspended: "Suspended", "일시 중단됨", "已暂停", "一時停止中";
    test_failed: "The test failed", "테스트에 실패했습니다", "测试失败", "テストに失敗しました";
    time_range: "Time range", "기간", "时间范围", "期間";
    unhealthy: "Unhealthy", "비정상", "不健康", "異常";
    unreachable: "Unreachable", "연결할 수 없음", "无法访问", "到達できません";
    volumes: "Volumes", "볼륨", "卷", "ボリューム";
}

impl super::Language {
    pub(crate) fn cores(self, count: String) -> String {
        if count == "1" { self.one_core().into() } else { self.several_cores(count) }
    }
}
